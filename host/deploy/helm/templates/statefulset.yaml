{{- $host := printf "$(POD_NAME).%s" (include "headwater.domain" .) }}
{{- /* With --reuse-values, the values of an older chart lack these. */}}
{{- $walStore := .Values.walStore | default dict }}
{{- $policy := .Values.initialPolicy | default dict }}
{{- range $name, $url := dict "store" .Values.store.url "walStore" ($walStore.url | default "") }}
{{- if hasPrefix "postgres" $url }}
{{- if regexMatch "(?i)://.*:.*@|password=" $url }}
{{- fail (print $name ".url cannot hold a password; put it in the Secret postgres.passwordSecretName") }}
{{- end }}
{{- else if regexMatch "(?i)://([^/]*@|[^/]*:.*@)|[?&][^=]*(credential|key|password|secret|sig|token)" $url }}
{{- fail (print $name ".url cannot hold credentials; put them in the Secret " $name ".secretName") }}
{{- end }}
{{- end }}
{{- $scheme := include "headwater.scheme" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "headwater.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "headwater.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "headwater.name" . }}-peers
  replicas: {{ .Values.replicas }}
  ordinals:
    start: 1
  # After a full stop, no node is ready until a majority runs. With OrderedReady, only the first would start.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ .Values.updateStrategy | default "RollingUpdate" }}
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "headwater.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "headwater.nodeLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "headwater.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- include "headwater.nodePlacement" . | nindent 6 }}
      containers:
        - name: headwater
          {{- include "headwater.container" . | nindent 10 }}
          args:
            - serve
            - --node-id=$(POD_INDEX)
            {{- include "headwater.nodeArgs" . | nindent 12 }}
            - --listen=0.0.0.0:4437
            - --advertise={{ $scheme }}://{{ $host }}:4437
            - --admin=0.0.0.0:4537
            - --peer=0.0.0.0:4637
            - --advertise-peer={{ $host }}:4637
            - --routing={{ .Values.routing }}
            - --auth={{ .Values.auth }}
            - --admin-token-file=/etc/headwater/secrets/admin-token
            {{- if .Values.serviceMonitor.enabled }}
            - --admin-read-token-file=/etc/headwater/secrets/admin-read-token
            {{- end }}
            {{- if .Values.tls.enabled }}
            - --tls-cert=/etc/headwater/tls/tls.crt
            - --tls-key=/etc/headwater/tls/tls.key
            {{- end }}
            {{- if eq (include "headwater.zoneSource" .) "chart" }}
            - --label=zone=$(POD_ZONE)
            {{- end }}
            {{- with $policy.component }}
            - {{ print "--initial-policy=" . | quote }}
            {{- with $policy.onFailure }}
            - --initial-policy-on-failure={{ . }}
            {{- end }}
            {{- end }}
            {{- if $policy.config }}
            - --initial-policy-config=/etc/headwater/initial-policy/config
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- include "headwater.nodeEnv" . | nindent 10 }}
          ports:
            - { name: client, containerPort: 4437 }
            - { name: admin, containerPort: 4537 }
            - { name: peer, containerPort: 4637 }
          {{- $preStop := int .Values.preStopSeconds }}
          {{- /* The image has no `sleep` program. Kubernetes rejects a delay longer than the grace period. */}}
          {{- if and $preStop (lt $preStop (int .Values.terminationGracePeriodSeconds)) (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
          lifecycle:
            preStop:
              sleep: { seconds: {{ $preStop }} }
          {{- end }}
          # /health does not depend on the peers or the store, so their failure restarts no node.
          startupProbe:
            httpGet: { path: /health, port: admin, scheme: {{ upper $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /health, port: admin, scheme: {{ upper $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /ready, port: admin, scheme: {{ upper $scheme }} }
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          # Without subPath, so that renewed certificates appear in the pod.
          volumeMounts:
            {{- include "headwater.nodeMounts" . | nindent 12 }}
            {{- if $policy.config }}
            - { name: initial-policy, mountPath: /etc/headwater/initial-policy, readOnly: true }
            {{- end }}
      volumes:
        {{- include "headwater.nodeVolumes" . | nindent 8 }}
        {{- if $policy.config }}
        - name: initial-policy
          configMap: { name: {{ include "headwater.name" . }}-initial-policy }
        {{- end }}
  volumeClaimTemplates:
    # The API server adds apiVersion and kind, so without them Argo CD would always see a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        {{- include "headwater.claimSpec" . | nindent 8 }}
