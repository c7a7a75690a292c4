{{/* Leaves room for suffixes: a StatefulSet's name is limited to 52 characters. */}}
{{- define "headwater.name" -}}
{{- ternary .Release.Name (printf "%s-headwater" .Release.Name) (contains "headwater" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The domain of the pods' DNS names. */}}
{{- define "headwater.domain" -}}
{{ include "headwater.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "headwater.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end }}

{{- define "headwater.selector" -}}
app.kubernetes.io/name: headwater
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "headwater.labels" -}}
{{ include "headwater.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Arguments: the volume's name, the Secret's name, and its keys. */}}
{{- define "headwater.secretVolume" -}}
- name: {{ first . }}
  secret:
    secretName: {{ index . 1 | quote }}
    defaultMode: 0440
    items:
      {{- range slice . 2 }}
      - { key: {{ . }}, path: {{ . }} }
      {{- end }}
{{- end }}
