{{/* The settings of every pod. */}}
{{- define "headwater.pod" -}}
# The variables of a Service named headwater, such as HEADWATER_PORT, would be taken for flags.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  {{- include "headwater.podSecurityContext" . | nindent 2 }}
{{- range $key, $value := pick .Values "serviceAccountName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{- dict $key $value | toYaml | nindent 0 }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Omits fields that are null or "". Only "" works in a parent chart's values.yaml, where Helm 4 ignores a null. */}}
{{- define "headwater.podSecurityContext" -}}
{{- /* With --reuse-values, the values of an older chart lack the defaults. */}}
{{- $given := dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 }}
{{- if kindIs "map" .Values.podSecurityContext }}
{{- $given = .Values.podSecurityContext }}
{{- end }}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- range $key, $value := $given }}
{{- if not (has (toJson $value) (list "null" `""`)) }}
{{- $_ := set $context $key $value }}
{{- end }}
{{- end }}
{{- toYaml $context }}
{{- end }}

{{/* The settings of every container. */}}
{{- define "headwater.container" -}}
image: "{{ required "set image.repository to your build of host/deploy/Containerfile" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The labels of a pod that is no node, so that neither the Services nor the budget select it. Arguments: the
context, and the task. */}}
{{- define "headwater.taskLabels" -}}
{{- $context := first . }}
{{- $own := dict "app.kubernetes.io/name" (print "headwater-" (last .)) "app.kubernetes.io/instance" $context.Release.Name }}
{{- merge $own ($context.Values.podLabels | default dict) | toYaml }}
{{- end }}

{{/* The restore Job shares the rest with the nodes. With --reuse-values, an older chart's values lack some keys. */}}

{{- define "headwater.nodePlacement" -}}
topologySpreadConstraints:
{{- with .Values.topologySpreadConstraints }}
  {{- toYaml . | nindent 2 }}
{{- else }}
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ eq (toString .Values.zoneSpread) "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector:
      matchLabels:
        {{- include "headwater.selector" . | nindent 8 }}
{{- end }}
affinity:
{{- with .Values.affinity }}
  {{- toYaml . | nindent 2 }}
{{- else }}
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              {{- include "headwater.selector" . | nindent 14 }}
{{- end }}
{{- end }}

{{- define "headwater.nodeArgs" -}}
{{- $walStore := .Values.walStore | default dict -}}
- --data=/var/lib/headwater/data
- {{ print "--store=" (required "set store.url, for example to s3://bucket/prefix" .Values.store.url) | quote }}
{{- with $walStore.url }}
- {{ print "--wal-store=" . | quote }}
{{- end }}
- --cluster-secret-file=/etc/headwater/secrets/cluster-secret
{{- if .Values.peerTls.enabled }}
- --peer-tls={{ .Values.peerTls.mode }}
- --peer-tls-cert=/etc/headwater/peer-tls/tls.crt
- --peer-tls-key=/etc/headwater/peer-tls/tls.key
- --peer-tls-ca=/etc/headwater/peer-tls/ca.crt
{{- end }}
{{- end }}

{{- define "headwater.nodeEnv" -}}
{{- $walStore := .Values.walStore | default dict -}}
{{- $postgres := .Values.postgres | default dict -}}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef: { fieldPath: metadata.name }
  - name: POD_INDEX
    valueFrom:
      fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
  # Empty unless Kubernetes copies the machine's zone to the pod.
  - name: POD_ZONE
    valueFrom:
      fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
  # For `headwater backup` and `verify` in this pod, whose root is read-only.
  - { name: TMPDIR, value: /var/lib/headwater }
  {{- if $postgres.passwordSecretName }}
  - { name: PGPASSFILE, value: /etc/headwater/postgres-password/password }
  {{- end }}
  {{- if $postgres.caSecretName }}
  - { name: PGSSLROOTCERT, value: /etc/headwater/postgres-ca/ca.crt }
  {{- end }}
  # Makes errors name the chart's restore Job, and that Job refuse while a node responds.
  - { name: HEADWATER_HELM_RELEASE, value: {{ quote .Release.Name }} }
  # For commands that `kubectl exec` runs.
  {{- range $name, $value := include "headwater.commandVariables" . | fromJson }}
  - { name: {{ $name }}, value: {{ quote $value }} }
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with list .Values.store.secretName $walStore.secretName | compact | uniq }}
envFrom:
  {{- range . }}
  - secretRef: { name: {{ quote . }} }
    {{- if ne . $.Values.store.secretName }}
    prefix: HEADWATER_WAL_
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Where commands find the pod's own node, as a JSON object. They trust its certificate itself, because a TLS Secret
may have no CA. Leaves out what extraEnv sets, because a server-side apply rejects a repeated name. */}}
{{- define "headwater.commandVariables" -}}
{{- $origin := printf "%s://$(POD_NAME).%s" (include "headwater.scheme" .) (include "headwater.domain" .) }}
{{- $variables := dict "HEADWATER_URL" (print $origin ":4437") "HEADWATER_ADMIN_URL" (print $origin ":4537") }}
{{- $_ := set $variables "HEADWATER_ADMIN_TOKEN_FILE" "/etc/headwater/secrets/admin-token" }}
{{- if .Values.tls.enabled }}
{{- $_ := set $variables "HEADWATER_CA_FILE" "/etc/headwater/tls/tls.crt" }}
{{- end }}
{{- range .Values.extraEnv }}
{{- $_ := unset $variables .name }}
{{- end }}
{{- toJson $variables }}
{{- end }}

{{- define "headwater.nodeMounts" -}}
{{- $postgres := .Values.postgres | default dict -}}
- { name: data, mountPath: /var/lib/headwater }
- { name: secrets, mountPath: /etc/headwater/secrets, readOnly: true }
{{- if .Values.tls.enabled }}
- { name: tls, mountPath: /etc/headwater/tls, readOnly: true }
{{- end }}
{{- if .Values.peerTls.enabled }}
- { name: peer-tls, mountPath: /etc/headwater/peer-tls, readOnly: true }
{{- end }}
{{- if $postgres.passwordSecretName }}
- { name: postgres-password, mountPath: /etc/headwater/postgres-password, readOnly: true }
{{- end }}
{{- if $postgres.caSecretName }}
- { name: postgres-ca, mountPath: /etc/headwater/postgres-ca, readOnly: true }
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}

{{- define "headwater.nodeVolumes" -}}
{{- $postgres := .Values.postgres | default dict -}}
{{- $secrets := list "secrets" .Values.secretName "cluster-secret" "admin-token" }}
{{- if .Values.serviceMonitor.enabled }}
{{- $secrets = append $secrets "admin-read-token" }}
{{- end }}
{{- include "headwater.secretVolume" $secrets }}
{{- if .Values.tls.enabled }}
{{- include "headwater.secretVolume" (list "tls" (.Values.tls.secretName | default .Values.secretName) "tls.crt" "tls.key") | nindent 0 }}
{{- end }}
{{- if .Values.peerTls.enabled }}
{{- include "headwater.secretVolume" (list "peer-tls" (.Values.peerTls.secretName | default .Values.secretName) "tls.crt" "tls.key" "ca.crt") | nindent 0 }}
{{- end }}
{{- with $postgres.passwordSecretName }}
{{- include "headwater.secretVolume" (list "postgres-password" . "password") | nindent 0 }}
{{- end }}
{{- with $postgres.caSecretName }}
{{- include "headwater.secretVolume" (list "postgres-ca" . "ca.crt") | nindent 0 }}
{{- end }}
{{- with .Values.extraVolumes }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}
