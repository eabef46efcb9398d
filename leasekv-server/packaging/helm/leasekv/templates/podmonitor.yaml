{{- if .Values.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "leasekv.fullname" . }}
  labels:
    {{- merge (dict) (.Values.podMonitor.labels | default dict) (include "leasekv.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "leasekv.selectorLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      relabelings:
        - action: replace
          targetLabel: job
          replacement: {{ include "leasekv.prometheusJob" . }}
        # Unlike its IP address, a pod's name survives a restart.
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
