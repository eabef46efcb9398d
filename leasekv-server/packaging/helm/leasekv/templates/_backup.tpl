{{/* The pod of a job that works on the volume for backups. Takes the chart's context as `top`, and a `command`. */}}
{{- define "leasekv.backupPod" -}}
{{- $values := .top.Values -}}
metadata:
  labels:
    {{- merge (dict) ($values.podLabels | default dict) (include "leasekv.backupLabels" .top | fromYaml) | toYaml | nindent 4 }}
  {{- with $values.backup.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # A pod that has failed stays, with its log.
  restartPolicy: Never
  {{- include "leasekv.podSpec" .top | nindent 2 }}
  containers:
    - name: backup
      {{- include "leasekv.image" .top | nindent 6 }}
      workingDir: /backups
      command:
        {{- toYaml .command | nindent 8 }}
      env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: KEEP_DAYS
          value: {{ int $values.backup.keepDays | quote }}
        - name: LEASEKV_PASSWORD
          valueFrom:
            secretKeyRef:
              name: {{ include "leasekv.passwordSecret" .top }}
              key: {{ if $values.backup.user }}backup{{ else }}members{{ end }}
      {{- with $values.backup.resources }}
      resources:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $values.securityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - name: backups
          mountPath: /backups
        {{- if $values.tls.existingSecret }}
        - name: tls
          mountPath: /secrets/tls
          readOnly: true
        {{- end }}
  volumes:
    - name: backups
      persistentVolumeClaim:
        claimName: {{ include "leasekv.fullname" .top }}-backups
    {{- with $values.tls.existingSecret }}
    # A backup needs no private key.
    - name: tls
      secret:
        secretName: {{ quote . }}
        items:
          - key: ca.crt
            path: ca.crt
    {{- end }}
{{- end }}
