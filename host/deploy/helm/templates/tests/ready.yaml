{{- $name := include "headwater.name" . -}}
# `helm test`: asks for readiness through the Service, as a client would connect.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "headwater.taskLabels" (list . "test") | nindent 4 }}
  annotations:
    {{- merge (dict "helm.sh/hook" "test") (.Values.podAnnotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- include "headwater.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: probe
      {{- include "headwater.container" . | nindent 6 }}
      args:
        - probe
        - ready
        - --url={{ include "headwater.scheme" . }}://{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
        {{- if .Values.tls.enabled }}
        - --ca-file=/etc/headwater/tls/tls.crt
        {{- end }}
      resources:
        requests: { cpu: 10m, memory: 128Mi }
        limits: { cpu: 500m, memory: 128Mi }
      {{- if .Values.tls.enabled }}
      volumeMounts:
        - { name: tls, mountPath: /etc/headwater/tls, readOnly: true }
  volumes:
    {{- include "headwater.secretVolume" (list "tls" (.Values.tls.secretName | default .Values.secretName) "tls.crt") | nindent 4 }}
      {{- end }}
