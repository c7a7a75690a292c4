{{- $restore := .Values.restore | default dict }}
{{- if or $restore.enabled $restore.extraArgs }}
{{- /* Only `helm template` has no API server to ask. Stored flags would silently apply to a later restore. */}}
{{- if or .Release.IsUpgrade (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") }}
{{- fail "cannot install or upgrade with restore.* values: a rollback would repeat the restore. Nothing was changed. Pass them only to `helm template`, as in docs/kubernetes.md#restore" }}
{{- end }}
{{- end }}
{{- if $restore.enabled }}
{{- $_ := required "set persistence.size to the size of the release's volumes, which `helm template` cannot see" .Values.persistence.size }}
{{- $name := include "headwater.name" . -}}
# The StatefulSet gives this claim to its first pod.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-1
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "headwater.selector" . | nindent 4 }}
  annotations:
    # Argo CD deploys what `helm template` prints.
    argocd.argoproj.io/hook: Skip
spec:
  {{- include "headwater.claimSpec" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  namespace: {{ quote .Release.Namespace }}
  annotations:
    argocd.argoproj.io/hook: Skip
spec:
  # A retry after a refusal could run just when the nodes are down for another reason.
  backoffLimit: 0
  # Even a finished pod keeps the claim from being deleted, so that pod 1 could never get a new volume.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "headwater.taskLabels" (list . "restore") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "headwater.pod" . | nindent 6 }}
      {{- include "headwater.nodePlacement" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "headwater.container" . | nindent 10 }}
          args:
            - restore
            - --yes
            - --node-id=1
            {{- include "headwater.nodeArgs" . | nindent 12 }}
            {{- range $restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- include "headwater.nodeEnv" . | nindent 10 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- include "headwater.nodeMounts" . | nindent 12 }}
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: data-{{ $name }}-1 }
        {{- include "headwater.nodeVolumes" . | nindent 8 }}
{{- end }}
