{{- $host := printf "$(POD_NAME).%s" (include "headwater.domain" .) }}
{{- /* With --reuse-values, the values of an older chart lack these. */}}
{{- $walStore := .Values.walStore | default dict }}
{{- $postgres := .Values.postgres | default dict }}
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
        {{- include "headwater.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # The variables of a Service named headwater, such as HEADWATER_PORT, would be taken for flags.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- range $key, $value := pick .Values "serviceAccountName" "nodeSelector" "tolerations" "topologySpreadConstraints" "affinity" }}
      {{- if $value }}
      {{- dict $key $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- if not .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq (toString .Values.zoneSpread) "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels:
              {{- include "headwater.selector" . | nindent 14 }}
      {{- end }}
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "headwater.selector" . | nindent 20 }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: headwater
          image: "{{ required "set image.repository to your build of host/deploy/Containerfile" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            - --node-id=$(POD_INDEX)
            - --data=/var/lib/headwater/data
            - {{ print "--store=" (required "set store.url, for example to s3://bucket/prefix" .Values.store.url) | quote }}
            {{- with $walStore.url }}
            - {{ print "--wal-store=" . | quote }}
            {{- end }}
            - --listen=0.0.0.0:4437
            - --advertise={{ $scheme }}://{{ $host }}:4437
            - --admin=0.0.0.0:4537
            - --peer=0.0.0.0:4637
            - --advertise-peer={{ $host }}:4637
            - --routing={{ .Values.routing }}
            - --auth={{ .Values.auth }}
            - --cluster-secret-file=/etc/headwater/secrets/cluster-secret
            - --admin-token-file=/etc/headwater/secrets/admin-token
            {{- if .Values.serviceMonitor.enabled }}
            - --admin-read-token-file=/etc/headwater/secrets/admin-read-token
            {{- end }}
            {{- if .Values.tls.enabled }}
            - --tls-cert=/etc/headwater/tls/tls.crt
            - --tls-key=/etc/headwater/tls/tls.key
            {{- end }}
            {{- if .Values.peerTls.enabled }}
            - --peer-tls={{ .Values.peerTls.mode }}
            - --peer-tls-cert=/etc/headwater/peer-tls/tls.crt
            - --peer-tls-key=/etc/headwater/peer-tls/tls.key
            - --peer-tls-ca=/etc/headwater/peer-tls/ca.crt
            {{- end }}
            {{- if eq (include "headwater.zoneSource" .) "chart" }}
            - --label=zone=$(POD_ZONE)
            {{- end }}
            {{- with $policy.component }}
            - {{ print "--initial-policy=" . | quote }}
            - --initial-policy-on-failure={{ $policy.onFailure | default "fallback" }}
            {{- end }}
            {{- if $policy.config }}
            - --initial-policy-config=/etc/headwater/initial-policy/config
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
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
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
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
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # Without subPath, so that renewed certificates appear in the pod.
          volumeMounts:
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
            {{- if $policy.config }}
            - { name: initial-policy, mountPath: /etc/headwater/initial-policy, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- $secrets := list "secrets" .Values.secretName "cluster-secret" "admin-token" }}
        {{- if .Values.serviceMonitor.enabled }}
        {{- $secrets = append $secrets "admin-read-token" }}
        {{- end }}
        {{- include "headwater.secretVolume" $secrets | nindent 8 }}
        {{- if .Values.tls.enabled }}
        {{- include "headwater.secretVolume" (list "tls" (.Values.tls.secretName | default .Values.secretName) "tls.crt" "tls.key") | nindent 8 }}
        {{- end }}
        {{- if .Values.peerTls.enabled }}
        {{- include "headwater.secretVolume" (list "peer-tls" (.Values.peerTls.secretName | default .Values.secretName) "tls.crt" "tls.key" "ca.crt") | nindent 8 }}
        {{- end }}
        {{- with $postgres.passwordSecretName }}
        {{- include "headwater.secretVolume" (list "postgres-password" . "password") | nindent 8 }}
        {{- end }}
        {{- with $postgres.caSecretName }}
        {{- include "headwater.secretVolume" (list "postgres-ca" . "ca.crt") | nindent 8 }}
        {{- end }}
        {{- if $policy.config }}
        - name: initial-policy
          configMap: { name: {{ include "headwater.name" . }}-initial-policy }
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ include "headwater.volumeSize" . }}
