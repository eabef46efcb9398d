{{- /* After `helm upgrade --reuse-values` from 0.11.0, these values are missing. */}}
{{- $check := .Values.upgradeCheck | default dict }}
{{- if dig "enabled" true $check }}
{{- $name := include "leasekv.fullname" . -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-upgrade-check
  labels:
    {{- include "leasekv.upgradeCheckLabels" . | nindent 4 }}
  annotations:
    # A rollback is not checked, because Helm also uses it to undo a failed upgrade by itself.
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Argo CD has no timeout of its own, and would wait for ever for an image that does not exist.
  activeDeadlineSeconds: 600
  # `helm uninstall` does not delete a hook that has failed.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- merge (dict) (.Values.podLabels | default dict) (include "leasekv.upgradeCheckLabels" . | fromYaml) | toYaml | nindent 8 }}
      {{- with $check.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "leasekv.podSpec" . | nindent 6 }}
      containers:
        - name: check
          # This is the new image, so one that cannot be pulled fails the upgrade before any member stops.
          {{- include "leasekv.image" . | nindent 10 }}
          command:
            - bash
            - -c
            - {{ .Files.Get "check-upgrade.sh" | toYaml | indent 12 | trim }}
            - check-upgrade
          args:
            {{- range $pod := until (int .Values.replicaCount) }}
            - {{ $name }}-{{ $pod }}.{{ $name }}-members.$(POD_NAMESPACE).svc:7080
            {{- end }}
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: STRATEGY
              value: {{ include "leasekv.updateStrategy" . }}
            - name: TLS
              value: {{ empty .Values.tls.existingSecret | ternary "off" "on" | quote }}
            # DNS caches may have a replaced pod's former IP for 30 s.
            - name: PATIENCE
              value: "40"
          {{- with $check.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
{{- end }}
