{{/* Converts a quantity to bytes. The API server respells quantities: 1024Gi becomes 1Ti. */}}
{{- define "headwater.bytes" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- $bytes := mulf (trimSuffix $unit .) (empty $unit | ternary 1 (get $units $unit)) | ceil | int64 }}
{{- if le $bytes 0 }}
{{- fail (printf "cannot read the volume size %q: set persistence.size to a quantity such as 500Gi" .) }}
{{- end }}
{{- $bytes }}
{{- end }}

{{/* The size that each existing claim of the release requests, as a JSON object. */}}
{{- define "headwater.claims" -}}
{{- $claims := dict }}
{{- $pattern := printf "^data-%s-[0-9]+$" (include "headwater.name" . | regexQuoteMeta) }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- if regexMatch $pattern .metadata.name }}
{{- $_ := set $claims .metadata.name .spec.resources.requests.storage }}
{{- end }}
{{- end }}
{{- toJson $claims }}
{{- end }}

{{/* The command that grows the claims, or nothing if all are large enough. Arguments: the context, and the size. */}}
{{- define "headwater.growClaims" -}}
{{- $size := last . }}
{{- $small := list }}
{{- range $name, $requested := include "headwater.claims" (first .) | fromJson }}
{{- if lt (include "headwater.bytes" $requested | int64) (include "headwater.bytes" $size | int64) }}
{{- $small = append $small $name }}
{{- end }}
{{- end }}
{{- if $small -}}
kubectl --namespace {{ (first .).Release.Namespace }} patch pvc {{ join " " $small }} --patch '{"spec":{"resources":{"requests":{"storage":"{{ $size }}"}}}}'
{{- end }}
{{- end }}

{{/* The size in the claim template. Kubernetes rejects a change of it without naming the field, so explain it here. */}}
{{- define "headwater.volumeSize" -}}
{{- $name := include "headwater.name" . }}
{{- $size := .Values.persistence.size }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if $live }}
  {{- if $live.metadata.deletionTimestamp }}
    {{- fail (printf "cannot update the StatefulSet %s: it is still being deleted. Repeat this command when it is gone" $name) }}
  {{- end }}
  {{- $current := (first $live.spec.volumeClaimTemplates).spec.resources.requests.storage }}
  {{- $size = $size | default $current }}
  {{- $growth := sub (include "headwater.bytes" $size) (include "headwater.bytes" $current) }}
  {{- $change := printf "cannot change persistence.size from %s to %s" $current $size }}
  {{- if lt $growth 0 }}
    {{- fail (printf "%s: volumes cannot shrink. Set persistence.size=%s" $change $current) }}
  {{- else if gt $growth 0 }}
    {{- $delete := printf "kubectl --namespace %s delete statefulset %s --cascade=orphan --ignore-not-found" .Release.Namespace $name }}
    {{- $steps := list (include "headwater.growClaims" (list . $size)) $delete | compact | join " &&\n  " }}
    {{- fail (printf "%s: Kubernetes does not resize the volumes of a StatefulSet. Nothing was changed. Run the following, which keeps the pods running, and then repeat this command:\n\n  %s" $change $steps) }}
  {{- end }}
{{- else if not $size }}
  {{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}
    {{- /* Claims outlive their StatefulSet. */}}
    {{- $size = get (include "headwater.claims" . | fromJson) (printf "data-%s-1" $name) | default "300Gi" }}
  {{- else }}
    {{- /* Not even an empty list, so there is no API server to ask. The release may exist, with the default of 0.1.1. */}}
    {{- $size = "10Gi" }}
  {{- end }}
{{- end }}
{{- $size }}
{{- end }}

{{- define "headwater.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.persistence.storageClassName }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ include "headwater.volumeSize" . }}
{{- end }}
