{{- if .Values.prometheusRule.enabled }}
{{- $job := printf "{job=%q}" (include "leasekv.prometheusJob" .) }}
{{- $rules := .Files.Get "alerts.yml" | replace "leasekv_voters < 3" (printf "leasekv_voters < %d" (int .Values.replicaCount)) }}
{{- with include "leasekv.limitMebibytes" . }}
{{- $rules = replace "6.4e9" (mulf . 1048576 0.8 | int64 | toString) $rules }}
{{- end }}
{{- /* Each release has its own rules, so they select only its own metrics. */}}
{{- $rules = regexReplaceAll "\\bleasekv_\\w+" $rules (print "${0}" $job) | replace "{job=~\"leasekv.*\"}" $job -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "leasekv.fullname" . }}
  labels:
    {{- merge (dict) (.Values.prometheusRule.labels | default dict) (include "leasekv.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  {{- $rules | trim | nindent 2 }}
{{- end }}
