{{- if .Values.backup.enabled }}
{{- $name := include "leasekv.fullname" . }}
{{- $command := list "sh" "-c" (.Files.Get "backup.sh") "backup" (print "--at=" (include "leasekv.members" .)) }}
{{- if .Values.tls.existingSecret }}
{{- $command = append $command "--tls-ca=/secrets/tls/ca.crt" }}
{{- end }}
{{- with .Values.backup.user }}
{{- $command = append $command (print "--user=" .) }}
{{- end }}
{{- $firstConsumer := include "leasekv.backupPod" (dict "top" . "command" (list "test" "-w" "/backups")) -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels:
    {{- include "leasekv.backupLabels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes:
    - ReadWriteOnce
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels:
    {{- include "leasekv.backupLabels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: {{ int .Values.backup.activeDeadlineSeconds }}
      template:
        {{- include "leasekv.backupPod" (dict "top" . "command" $command) | nindent 8 }}
---
# `helm --wait` waits until the claim is bound, and most storage classes bind it only for its first pod. This job is that pod.
# A job is immutable, so its name changes with its contents.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind-{{ sha256sum $firstConsumer | trunc 8 }}
  labels:
    {{- include "leasekv.backupLabels" . | nindent 4 }}
spec:
  template:
    {{- $firstConsumer | nindent 4 }}
{{- end }}
