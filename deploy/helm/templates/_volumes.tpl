{{/* Explains the changes that Kubernetes would refuse or ignore. It finds nothing under `helm template`. */}}
{{- define "ciqadamq.checkVolumes" -}}
{{- $name := include "ciqadamq.name" . -}}
{{- $kubectl := print "kubectl -n " .Release.Namespace -}}
{{- $prefix := include "ciqadamq.claimPrefix" . -}}
{{- $size := include "ciqadamq.quantity" .Values.volume.size -}}
{{- $bytes := include "ciqadamq.bytes" $size | int64 -}}

{{- /* No pod runs at an installation, so the job in check.yaml cannot ask for the members. */ -}}
{{- $surplus := printf "%s-%d" $prefix (add1 .Values.replicas) -}}
{{- if and .Release.IsInstall (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $surplus) -}}
  {{- fail (printf "the volume claim %s is left from a larger cluster; raise replicas, or delete the claims of the nodes that you have removed" $surplus) -}}
{{- end -}}

{{- $commands := list -}}
{{- range $id := untilStep 1 (add1 .Values.replicas | int) 1 -}}
  {{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "%s-%d" $prefix $id) -}}
    {{- if lt (include "ciqadamq.bytes" .spec.resources.requests.storage | int64) $bytes -}}
      {{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $size))) | toJson -}}
      {{- $commands = append $commands (printf "%s patch pvc %s -p '%s'" $kubectl .metadata.name $patch) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- /* This comes before the advice to orphan the pods. The rollout would then give them empty volumes, one by one. */ -}}
  {{- $inUse := (first .spec.volumeClaimTemplates).metadata.name -}}
  {{- if ne $inUse (include "ciqadamq.volumeName" $) -}}
    {{- fail (printf "the pods use the volumes `%s`; set volume.name to that, or follow \"Restoring a backup\" in docs/operating/helm.md" $inUse) -}}
  {{- end -}}
  {{- $claim := (first .spec.volumeClaimTemplates).spec -}}
  {{- $hasSize := eq (include "ciqadamq.bytes" $claim.resources.requests.storage | int64) $bytes -}}
  {{- $hasClass := eq ($claim.storageClassName | default "") ($.Values.volume.storageClass | default "") -}}
  {{- /* The claims go first. If their class refuses to grow them, nothing would create the StatefulSet again. */ -}}
  {{- if not (or $commands (and $hasSize $hasClass)) -}}
    {{- $commands = append $commands (printf "%s delete statefulset %s --cascade=orphan" $kubectl $name) -}}
  {{- end -}}
{{- end -}}

{{- with $commands -}}
  {{- fail (print "the values of `volume` differ from those in the cluster, and Helm cannot change them. Restore the values, "
    "or run these commands and then this one again, which may print a further step. The pods keep running. "
    "An existing volume keeps its class, and cannot shrink.\n  " (join "\n  " .)) -}}
{{- end -}}
{{- end }}
