# A cluster of three members, generated from the chart in helm/leasekv by generate-manifest. See docs/server/kubernetes.md.
# It needs the image of the Dockerfile, and a Secret `leasekv` with the keys `members` and `applications`.
---
# Source: leasekv/templates/poddisruptionbudget.yaml
# Nodes are drained one member at a time, and only while the others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: leasekv
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: leasekv
---
# Source: leasekv/templates/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: leasekv-config
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
data:
  # Replaces the image's config file, so that the manual's commands with --config work in a pod. The server does not read it.
  # With this `listen`, they connect to 127.0.0.1, which every pod has, also in an IPv6 cluster.
  server.conf: |
    data = /data
    listen = 0.0.0.0:7001
    password-file = /secrets/passwords/members
  empty: ""
---
# Source: leasekv/templates/services.yaml
# The address for applications. It leads to the standalone port of any ready member.
apiVersion: v1
kind: Service
metadata:
  name: leasekv
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: leasekv
  ports:
    - name: redis
      port: 6379
---
# Source: leasekv/templates/services.yaml
# Lists all pods, for monitoring and for Sentinel and cluster clients.
apiVersion: v1
kind: Service
metadata:
  name: leasekv-members
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: leasekv
  ports:
    - name: members
      port: 7001
    - name: http
      port: 7080
---
# Source: leasekv/templates/services.yaml
# One member's address. Unlike the pod's IP address, it survives a restart, so DNS caches cause no delay.
apiVersion: v1
kind: Service
metadata:
  name: leasekv-0
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
spec:
  # Members must reach each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: leasekv
    statefulset.kubernetes.io/pod-name: leasekv-0
  ports:
    - name: members
      port: 7001
---
# Source: leasekv/templates/services.yaml
# One member's address. Unlike the pod's IP address, it survives a restart, so DNS caches cause no delay.
apiVersion: v1
kind: Service
metadata:
  name: leasekv-1
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
spec:
  # Members must reach each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: leasekv
    statefulset.kubernetes.io/pod-name: leasekv-1
  ports:
    - name: members
      port: 7001
---
# Source: leasekv/templates/services.yaml
# One member's address. Unlike the pod's IP address, it survives a restart, so DNS caches cause no delay.
apiVersion: v1
kind: Service
metadata:
  name: leasekv-2
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
spec:
  # Members must reach each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: leasekv
    statefulset.kubernetes.io/pod-name: leasekv-2
  ports:
    - name: members
      port: 7001
---
# Source: leasekv/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: leasekv
  labels:
    app.kubernetes.io/name: leasekv
    app.kubernetes.io/instance: "leasekv"
    app.kubernetes.io/version: "0.14.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: leasekv-0.14.0
spec:
  serviceName: leasekv-members
  # Each replica needs its address in --members, and a Service of its own.
  replicas: 3
  # No member is ready before the others run.
  podManagementPolicy: Parallel
  updateStrategy:
    # A change restarts no pod: replace them as docs/server/kubernetes.md says.
    type: OnDelete
    # Removes this field from a StatefulSet that exists already.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: leasekv
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: leasekv
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: leasekv
        app.kubernetes.io/version: 0.14.0
        helm.sh/chart: leasekv-0.14.0
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 999
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: leasekv
      containers:
        - name: leasekv
          image: "leasekv:0.14.0"
          imagePullPolicy: IfNotPresent
          command:
            - leasekv-server
          args:
            - --members=leasekv-0.$(POD_NAMESPACE).svc:7001,leasekv-1.$(POD_NAMESPACE).svc:7001,leasekv-2.$(POD_NAMESPACE).svc:7001
            - --advertise=$(POD_NAME).$(POD_NAMESPACE).svc:7001
            # These accept both IPv4 and IPv6.
            - --listen=[::]:7001
            - --listen-standalone=[::]:6379
            - --http=[::]:7080
            - --data=/data
            - --password-file=/secrets/passwords/members
            - --second-password-file=/secrets/passwords/second
            - --standalone-password-file=/secrets/passwords/applications
            - --reload-on-change
            # Change these two together with the memory in `resources`: see docs/server/production.md.
            - --max-memory=256mb
            - --max-buffers=64mb
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
            - name: redis
              containerPort: 6379
            - name: members
              containerPort: 7001
            - name: http
              containerPort: 7080
          # New connections arrive until all nodes have removed the pod from the service.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
          # A member does not answer while it loads its directory. It has 30 minutes for that.
          startupProbe:
            httpGet:
              path: /live
              port: http
            periodSeconds: 2
            failureThreshold: 900
          # This passes during a long command, and fails once the server has hung for a minute or more.
          livenessProbe:
            httpGet:
              path: /live
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet:
              path: /ready
              port: http
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            limits:
              memory: 2048Mi
            requests:
              cpu: 500m
              memory: 2048Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tools
              mountPath: /etc/leasekv
              readOnly: true
            - name: temporary
              mountPath: /tmp
            - name: passwords
              mountPath: /secrets/passwords
              readOnly: true
      volumes:
        - name: tools
          configMap:
            name: leasekv-config
        - name: temporary
          emptyDir: {}
        # The server needs the file `second`. It is empty unless the Secret, as the later source, has that key.
        - name: passwords
          projected:
            defaultMode: 0440
            sources:
              - configMap:
                  name: leasekv-config
                  items:
                    - key: empty
                      path: second
              - secret:
                  name: "leasekv"
  # These are immutable, so they have no labels that change with a release.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
