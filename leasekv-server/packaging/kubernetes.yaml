# A cluster of three members. See docs/server/kubernetes.md. Its containers have not been run on Kubernetes.
# It needs the image of the Dockerfile, and a secret `leasekv` with the keys `members` and `applications`.

# Gives each member a name. Members must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: leasekv-members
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
# The address for applications: redis://:PASSWORD@leasekv:6379
apiVersion: v1
kind: Service
metadata:
  name: leasekv
spec:
  selector:
    app.kubernetes.io/name: leasekv
  ports:
    - name: redis
      port: 6379
---
# Replaces the image's config file, so that the manual's commands with --config work in a pod. The server does not read it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: leasekv-tools
data:
  server.conf: |
    data = /data
    listen = 0.0.0.0:7001
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: leasekv
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: leasekv
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: leasekv
spec:
  serviceName: leasekv-members
  # Change this together with --members.
  replicas: 3
  # No member is ready before the others run.
  podManagementPolicy: Parallel
  # A change of this file restarts no pod: follow "Upgrade" in docs/server/kubernetes.md. A rolling update of parallel
  # pods would stop one member while another is not ready.
  updateStrategy:
    type: OnDelete
    # Removes the default from a StatefulSet that exists already.
    rollingUpdate: null
  selector:
    matchLabels:
      app.kubernetes.io/name: leasekv
  template:
    metadata:
      labels:
        app.kubernetes.io/name: leasekv
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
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
          image: leasekv
          imagePullPolicy: IfNotPresent
          command:
            - leasekv-server
          args:
            - --members=leasekv-0.$(DOMAIN):7001,leasekv-1.$(DOMAIN):7001,leasekv-2.$(DOMAIN):7001
            - --advertise=$(POD_NAME).$(DOMAIN):7001
            - --listen=0.0.0.0:7001
            - --listen-standalone=0.0.0.0:6379
            - --http=0.0.0.0:7080
            - --data=/data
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
            - name: DOMAIN
              value: leasekv-members.$(POD_NAMESPACE).svc
            - name: LEASEKV_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: leasekv
                  key: members
            - name: LEASEKV_STANDALONE_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: leasekv
                  key: applications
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
          # A member does not answer while it loads its directory.
          startupProbe:
            httpGet:
              path: /live
              port: http
            periodSeconds: 2
            failureThreshold: 900
          # Nor during a long command, which --max-request-time limits.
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
            requests:
              cpu: 500m
              memory: 2048Mi
            limits:
              memory: 2048Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tools
              mountPath: /etc/leasekv
              readOnly: true
            - name: temporary
              mountPath: /tmp
      volumes:
        - name: tools
          configMap:
            name: leasekv-tools
        - name: temporary
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            # For 256 MiB of keys, and 4 GiB of history: see docs/server/production.md.
            storage: 10Gi
