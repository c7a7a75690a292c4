{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "headwater.name" . -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- $labels := include "headwater.labels" . | fromYaml }}
    {{- merge (dict) (.Values.serviceMonitor.labels | default dict) $labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "headwater.selector" . | nindent 6 }}
  endpoints:
    # Only the headless Service has this port. It includes pods that are not ready.
    - port: admin
      scheme: {{ include "headwater.scheme" . }}
      authorization:
        credentials: { name: {{ quote .Values.secretName }}, key: admin-read-token }
      {{- if and .Values.tls.enabled .Values.serviceMonitor.tlsConfig }}
      tlsConfig:
        {{- toYaml .Values.serviceMonitor.tlsConfig | nindent 8 }}
      {{- else if .Values.tls.enabled }}
      tlsConfig:
        ca:
          secret: { name: {{ .Values.tls.secretName | default .Values.secretName | quote }}, key: ca.crt }
        # Prometheus connects by IP address, and all pods have the same certificate.
        serverName: {{ $name }}-1.{{ include "headwater.domain" . }}
      {{- end }}
      # The alert rules and the Grafana dashboard tell clusters apart by job.
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ .Release.Namespace }}/{{ $name }} }
{{- end }}
