apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "headwater.name" . }}
  labels:
    {{- include "headwater.labels" . | nindent 4 }}
spec:
  # Keeps a majority of three voters.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "headwater.selector" . | nindent 6 }}
