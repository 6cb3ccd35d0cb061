{{- /*
The Jobs that drain brokers before a scale-in, and unregister them afterwards.

Where `lookup` works, an upgrade runs them only to scale in, or to end a scale-in that was abandoned. Other upgrades thus
depend neither on the brokers nor on the new image. Elsewhere, and for a rollback, which uses the hooks that were rendered
for its target, they always run and find out for themselves.
*/}}
{{- $name := include "vltava.name" . }}
{{- $replicas := int .Values.replicas }}
{{- if ne (toString (.Values.scaling).hooks) "false" }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $current := dig "spec" "replicas" 0 $running | int }}
{{- if regexMatch `^v?0\.1\.[0-2](@|$)` .Values.image.tag }}
{{- if lt $replicas $current }}
{{- fail (printf "the image %s cannot drain brokers for the chart. Upgrade it first, or run `vltava brokers drain` and add --set scaling.hooks=false; see docs/operate/kubernetes.md" .Values.image.tag) }}
{{- end }}
{{- else if $running }}
{{- $drainedTo := lookup "batch/v1" "Job" .Release.Namespace (print $name "-drain") | dig "metadata" "annotations" "vltava/replicas" $replicas | int }}
{{- $isUnfinished := lookup "batch/v1" "Job" .Release.Namespace (print $name "-unregister") }}
{{- if or (lt $replicas $current) (ne $drainedTo $replicas) $isUnfinished }}
{{- include "vltava.scalingJobs" (dict "root" . "events" (list "upgrade") "current" $current) }}
{{- end }}
{{- include "vltava.scalingJobs" (dict "root" . "events" (list "rollback")) }}
{{- else }}
{{- include "vltava.scalingJobs" (dict "root" . "events" (list "upgrade" "rollback")) }}
{{- end }}
{{- end }}
