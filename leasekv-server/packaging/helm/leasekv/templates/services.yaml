{{- $name := include "leasekv.fullname" . -}}
# The address for applications. It leads to the standalone port of any ready member.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "leasekv.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "leasekv.selectorLabels" . | nindent 4 }}
  ports:
    - name: redis
      port: 6379
---
# Lists all pods, for monitoring and for Sentinel and cluster clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
  labels:
    {{- include "leasekv.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "leasekv.selectorLabels" . | nindent 4 }}
  ports:
    - name: members
      port: 7001
    - name: http
      port: 7080
{{- range $pod := until (int .Values.replicaCount) }}
---
# One member's address. Unlike the pod's IP address, it survives a restart, so DNS caches cause no delay.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $pod }}
  labels:
    {{- include "leasekv.labels" $ | nindent 4 }}
spec:
  # Members must reach each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "leasekv.selectorLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $pod }}
  ports:
    - name: members
      port: 7001
{{- end }}
