apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "headwater.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "headwater.labels" . | nindent 4 }}
spec:
  # Keeps a majority of three voters. More replicas do not raise it, because any two pods may be voters.
  maxUnavailable: 1
  # Otherwise a pod that crashes in a loop blocks the drain of its machine if another pod is down too, or if it is
  # the only one.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "headwater.selector" . | nindent 6 }}
