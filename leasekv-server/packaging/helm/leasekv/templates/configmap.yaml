apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "leasekv.fullname" . }}-config
  labels:
    {{- include "leasekv.labels" . | nindent 4 }}
data:
  # Replaces the image's config file, so that the manual's commands with --config work in a pod. The server does not read it.
  # With this `listen`, they connect to 127.0.0.1, which every pod has, also in an IPv6 cluster.
  server.conf: |
    data = /data
    listen = 0.0.0.0:7001
    password-file = /secrets/passwords/members
    {{- if .Values.tls.existingSecret }}
    tls-cert = /secrets/tls/tls.crt
    tls-key = /secrets/tls/tls.key
    tls-ca = /secrets/tls/ca.crt
    {{- end }}
  empty: ""
