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

{{/* The labels of a node's pod. podLabels can replace any but the selector's. */}}
{{- define "headwater.nodeLabels" -}}
{{- $selector := include "headwater.selector" . | fromYaml }}
{{- $labels := include "headwater.labels" . | fromYaml }}
{{- merge $selector (.Values.podLabels | default dict) $labels | toYaml }}
{{- end }}

{{/*
Who sets the node label `zone`: "user", "chart" or "nobody". The chart's flag must not be added to a user's own zone,
because a node rejects a repeated label, nor to labels in a variable or a file, because a flag replaces them all.
*/}}
{{- define "headwater.zoneSource" -}}
{{- $args := .Values.extraArgs | default list | join "\n" }}
{{- $variables := dict }}
{{- range .Values.extraEnv }}
{{- $_ := set $variables .name (.value | default "" | toString) }}
{{- end }}
{{- $hasFlag := regexMatch "(?m)^--label(=|$)" $args }}
{{- $hasFile := or (regexMatch "(?m)^--config(=|$)" $args) (hasKey $variables "HEADWATER_CONFIG") }}
{{- $labels := ternary $args (get $variables "HEADWATER_LABEL" | print "--label=") $hasFlag }}
{{- if regexMatch "(?m)^--label[=\n](.*,)? *zone *=" $labels -}}
user
{{- else if and (not $hasFlag) (or $hasFile (hasKey $variables "HEADWATER_LABEL")) -}}
nobody
{{- else -}}
{{ semverCompare ">=1.33.0-0" .Capabilities.KubeVersion.Version | ternary "chart" "nobody" }}
{{- end }}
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
