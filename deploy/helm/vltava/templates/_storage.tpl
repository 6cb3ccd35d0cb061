{{/* Empty unless the brokers keep their data in an emptyDir. */}}
{{- define "vltava.isEphemeral" -}}
{{ if eq (toString (.Values.persistence).enabled) "false" }}true{{ end }}
{{- end }}

{{/* Empty unless the StatefulSet has claim templates. */}}
{{- define "vltava.createsClaims" -}}
{{ if not (or (include "vltava.isEphemeral" .) (.Values.persistence).existingClaim) }}true{{ end }}
{{- end }}

{{/* The class of the data's claims. */}}
{{- define "vltava.storageClass" -}}
{{- $global := include "vltava.global" . | fromJson }}
{{- coalesce .Values.storage.className $global.storageClass $global.defaultStorageClass | default "" }}
{{- end }}

{{/* A size in bytes. The API server may write it in another unit than the values, as 1Ti for 1024Gi. */}}
{{- define "vltava.bytes" -}}
{{- $factors := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x400 "Mi" 0x100000 "Gi" 0x40000000 "Ti" 0x10000000000 "Pi" 0x4000000000000 }}
{{- mulf (regexFind "^[0-9.]+" .) (get $factors (regexFind "[a-zA-Z]*$" .)) | int64 }}
{{- end }}

{{- define "vltava.checkStorage" -}}
{{- $isEphemeral := include "vltava.isEphemeral" . }}
{{- $hasSeveral := gt (int .Values.replicas) 1 }}
{{- if and .Values.storage.journalClassName (not .Values.storage.journalSize) }}
{{- fail "storage.journalClassName needs storage.journalSize" }}
{{- end }}
{{- range $key, $value := pick .Values.storage "journalSize" "deleteClaims" }}
{{- if and $value (not (include "vltava.createsClaims" $)) }}
{{- fail (printf "storage.%s cannot be combined with persistence.enabled=false or persistence.existingClaim" $key) }}
{{- end }}
{{- end }}
{{- if and (.Values.persistence).existingClaim $isEphemeral }}
{{- fail "persistence.existingClaim needs persistence.enabled=true" }}
{{- end }}
{{- if and (.Values.persistence).existingClaim $hasSeveral }}
{{- fail (printf "brokers cannot share persistence.existingClaim; set replicas=1 and voters=1, or leave it out and name the claims data-%s-0, data-%[1]s-1 and so on" (include "vltava.name" .)) }}
{{- end }}
{{- if and $isEphemeral $hasSeveral (eq (int .Values.voters) 1) }}
{{- fail "with persistence.enabled=false, several brokers need 3 or 5 voters: a single voter would return empty and form a new cluster, which the other brokers refuse" }}
{{- end }}
{{- end }}
