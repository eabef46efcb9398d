# Nodes are drained one member at a time, and only while the others are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "leasekv.fullname" . }}
  labels:
    {{- include "leasekv.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "leasekv.selectorLabels" . | nindent 6 }}
