{{/* Refuses what values.schema.json cannot express. */}}
{{- define "vltava.checkValues" -}}
{{- $name := include "vltava.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,49}$" $name) }}
{{- fail (printf "the release name gives the Service name %q, which must start with a letter, have no dot, and have at most 50 characters" $name) }}
{{- end }}
{{- if lt (int .Values.replicas) (int .Values.voters) }}
{{- fail (printf "replicas (%d) must be at least voters (%d); for a single broker, install with voters=1" (int .Values.replicas) (int .Values.voters)) }}
{{- end }}
{{- if and .Values.sasl.secretName (not .Values.tls.secretName) }}
{{- fail "sasl.secretName needs tls.secretName: nodes authenticate each other by certificate" }}
{{- end }}
{{- if and .Values.tls.combinedKey (not .Values.tls.secretName) }}
{{- fail "tls.combinedKey needs tls.secretName" }}
{{- end }}
{{- with .Values.external }}
{{- if and .enabled (eq .type "LoadBalancer") (not .domain) }}
{{- fail "external.type=LoadBalancer needs external.domain, under which each broker has a name" }}
{{- end }}
{{- end }}
{{- $managed := include "vltava.managedSettings" . | fromYaml | keys }}
{{- $managed = concat $managed (list "node.id" "broker.id" "process.roles" "advertised.listeners" "log.dir") }}
{{- range $key, $_ := .Values.config }}
{{- if not (regexMatch `^\w[-\w.]*$` $key) }}
{{- fail (printf "config: %q is not the name of a broker setting" $key) }}
{{- end }}
{{- if has $key $managed }}
{{- fail (printf "config: %s is set by the chart" $key) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Nodes that differ in these cannot form one quorum, so a rolling update must not change them. */}}
{{- define "vltava.quorum" -}}
voters={{ int .Values.voters }}, tls={{ not (empty .Values.tls.secretName) }}
{{- end }}

{{- define "vltava.checkUpgrade" -}}
{{- $wanted := include "vltava.quorum" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "vltava.name" .) | dig "metadata" "annotations" "vltava/quorum" $wanted }}
{{- if ne $running $wanted }}
{{- fail (printf "a rolling update cannot change the quorum from (%s) to (%s); see the limits in docs/kubernetes.md" $running $wanted) }}
{{- end }}
{{- end }}
