{{- $policy := .Values.initialPolicy | default dict }}
{{- if $policy.config }}
{{- $_ := required "initialPolicy.config needs initialPolicy.component, such as builtin:rules" $policy.component -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "headwater.name" . }}-initial-policy
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "headwater.labels" . | nindent 4 }}
data:
  config: {{ quote $policy.config }}
{{- end }}
