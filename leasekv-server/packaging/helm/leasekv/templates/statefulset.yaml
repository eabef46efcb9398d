{{- include "leasekv.validate" . }}
{{- $name := include "leasekv.fullname" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "leasekv.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-members
  # Each replica needs its address in --members, and a Service of its own.
  replicas: {{ int .Values.replicaCount }}
  # No member is ready before the others run.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if eq (include "leasekv.updateStrategy" .) "OnDelete" }}
    # A change restarts no pod: replace them as docs/server/kubernetes.md says.
    type: OnDelete
    # Removes this field from a StatefulSet that exists already.
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    rollingUpdate:
      # Without this field, a pod that is deleted during an update may return with the former template.
      partition: 0
      # The feature gate MaxUnavailableStatefulSet adds this default. Helm removes only its own fields, and OnDelete allows none.
      maxUnavailable: 1
    {{- end }}
  selector:
    matchLabels:
      {{- include "leasekv.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (dict) (.Values.podLabels | default dict) (include "leasekv.labels" . | fromYaml) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "leasekv.podSpec" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "leasekv.selectorLabels" . | nindent 20 }}
        {{- end }}
      containers:
        - name: leasekv
          {{- include "leasekv.image" . | nindent 10 }}
          command:
            - leasekv-server
          args:
            - --members={{ include "leasekv.members" . }}
            - --advertise=$(POD_NAME).$(POD_NAMESPACE).svc:7001
            # These accept both IPv4 and IPv6.
            - --listen=[::]:7001
            - --listen-standalone=[::]:6379
            - --http=[::]:7080
            - --data=/data
            - --password-file=/secrets/passwords/members
            - --second-password-file=/secrets/passwords/second
            - --standalone-password-file=/secrets/passwords/applications
            {{- if .Values.tls.existingSecret }}
            - --tls-cert=/secrets/tls/tls.crt
            - --tls-key=/secrets/tls/tls.key
            - --tls-ca=/secrets/tls/ca.crt
            {{- end }}
            {{- if .Values.users.existingSecret }}
            - --users-file=/secrets/users/users
            {{- end }}
            - --reload-on-change
            # Change these two together with the memory in `resources`: see docs/server/production.md.
            - --max-memory={{ include "leasekv.keysMebibytes" . }}mb
            - --max-buffers={{ include "leasekv.mebibytes" .Values.maxBuffers }}mb
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
          {{- with .Values.resources }}
          {{- $resources := deepCopy . }}
          {{- with (.limits).memory }}
          {{- $resources = merge $resources (dict "requests" (dict "memory" .)) }}
          {{- end }}
          resources:
            {{- toYaml $resources | nindent 12 }}
          {{- end }}
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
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
            {{- range $secret := list "tls" "users" }}
            {{- if (get $.Values $secret).existingSecret }}
            - name: {{ $secret }}
              mountPath: /secrets/{{ $secret }}
              readOnly: true
            {{- end }}
            {{- end }}
      volumes:
        - name: tools
          configMap:
            name: {{ $name }}-config
        - name: temporary
          emptyDir: {}
        # The server needs the file `second`. It is empty unless the Secret, as the later source, has that key.
        - name: passwords
          projected:
            defaultMode: 0440
            sources:
              - configMap:
                  name: {{ $name }}-config
                  items:
                    - key: empty
                      path: second
              - secret:
                  name: {{ include "leasekv.passwordSecret" . }}
        {{- range $secret := list "tls" "users" }}
        {{- with (get $.Values $secret).existingSecret }}
        - name: {{ $secret }}
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
        {{- end }}
        {{- end }}
  # These are immutable, so they have no labels that change with a release.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
