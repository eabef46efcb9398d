{{/* The name of the objects. A CronJob's name has at most 52 characters, including "-backup". */}}
{{- define "leasekv.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name }}
{{- $name = contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- .Values.fullnameOverride | default $name | trunc 45 | trimSuffix "-" }}
{{- end }}

{{/*
Selects the members. A StatefulSet's selector is immutable, and that of 0.10.0 has only this label. So its value, not the
label `instance`, tells releases apart.
*/}}
{{- define "leasekv.selectorLabels" -}}
app.kubernetes.io/name: {{ include "leasekv.fullname" . }}
{{- end }}

{{- define "leasekv.releaseLabels" -}}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "leasekv.labels" -}}
{{ include "leasekv.selectorLabels" . }}
{{ include "leasekv.releaseLabels" . }}
{{- end }}

{{/* The jobs have no `name` label, so that no selector for members matches, also not that of another release. */}}
{{- define "leasekv.backupLabels" -}}
app.kubernetes.io/component: backup
{{ include "leasekv.releaseLabels" . }}
{{- end }}

{{- define "leasekv.upgradeCheckLabels" -}}
app.kubernetes.io/component: upgrade-check
{{ include "leasekv.releaseLabels" . }}
{{- end }}

{{/* After `helm upgrade --reuse-values` from 0.11.0, the value is missing. */}}
{{- define "leasekv.updateStrategy" -}}
{{ .Values.updateStrategy | default "RollingUpdate" }}
{{- end }}

{{- define "leasekv.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "leasekv.passwordSecret" -}}
{{ .Values.passwords.existingSecret | default (include "leasekv.fullname" .) | quote }}
{{- end }}

{{/* The members' addresses. Kubernetes fills in the namespace, so that kubernetes.yaml works in any. */}}
{{- define "leasekv.members" -}}
{{- range $pod := until (int .Values.replicaCount) }}
{{- if $pod }},{{ end }}{{ include "leasekv.fullname" $ }}-{{ $pod }}.$(POD_NAMESPACE).svc:7001
{{- end }}
{{- end }}

{{/* The value of the label `job` in Prometheus. The rules expect one job for each cluster. */}}
{{- define "leasekv.prometheusJob" -}}
leasekv/{{ .Release.Namespace }}/{{ include "leasekv.fullname" . }}
{{- end }}

{{/* The fields that the pods of members and of jobs share. */}}
{{- define "leasekv.podSpec" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- range $field := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with get $.Values $field }}
{{ $field }}:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.podSecurityContext }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Converts a quantity of Kubernetes, or a size in the server's mb or gb, to whole MiB. */}}
{{- define "leasekv.mebibytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "mb" 1048576 "gb" 1073741824 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- divf (mulf (trimSuffix $unit (toString .)) (get $units $unit | default (get $units (lower $unit)) | default 1)) 1048576 | floor | int64 }}
{{- end }}

{{- define "leasekv.keysMebibytes" -}}
{{ include "leasekv.mebibytes" .Values.maxMemory }}
{{- end }}

{{/* Empty if the members have no memory limit. */}}
{{- define "leasekv.limitMebibytes" -}}
{{- with ((.Values.resources).limits).memory }}{{ include "leasekv.mebibytes" . }}{{ end }}
{{- end }}

{{/* Refuses values that contradict each other. The schema checks each one alone. */}}
{{- define "leasekv.validate" -}}
{{- $needed := addf (mulf 3.5 (include "leasekv.keysMebibytes" .)) 100 | ceil | int64 }}
{{- $limit := include "leasekv.limitMebibytes" . }}
{{- if and $limit (lt (int64 $limit) $needed) }}
{{- fail (printf "maxMemory %s needs a resources.limits.memory of at least %dMi: 3.5 times as much, plus 100Mi" .Values.maxMemory $needed) }}
{{- end }}
{{- range .Values.extraArgs }}
{{- if hasPrefix "--max-memory" . }}
{{- fail "set maxMemory instead of --max-memory in extraArgs" }}
{{- end }}
{{- end }}
{{- if hasKey (.Values.podLabels | default dict) "app.kubernetes.io/name" }}
{{- fail "podLabels cannot set app.kubernetes.io/name, which selects the members" }}
{{- end }}
{{- if and .Values.backup.enabled .Values.backup.user (not .Values.users.existingSecret) }}
{{- fail "backup.user needs users.existingSecret" }}
{{- end }}
{{- if and .Values.prometheusRule.enabled (not .Values.podMonitor.enabled) }}
{{- fail "prometheusRule.enabled needs podMonitor.enabled, because the rules select the PodMonitor's job" }}
{{- end }}
{{- end }}
