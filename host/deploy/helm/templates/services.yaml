# For clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "headwater.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "headwater.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "headwater.selector" . | nindent 4 }}
  ports:
    - { name: client, port: {{ .Values.service.port }}, targetPort: client }
---
# Gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "headwater.name" . }}-peers
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "headwater.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node becomes ready only after it has reached its peers.
  publishNotReadyAddresses: true
  selector:
    {{- include "headwater.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 4437, targetPort: client }
    - { name: admin, port: 4537, targetPort: admin }
    - { name: peer, port: 4637, targetPort: peer }
