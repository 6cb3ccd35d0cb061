{{/* The name of the StatefulSet, and the prefix of all other names. */}}
{{- define "vltava.name" -}}
{{- $suffix := .Values.nameOverride | default "vltava" }}
{{- .Values.fullnameOverride | default (contains $suffix .Release.Name | ternary .Release.Name (print .Release.Name "-" $suffix)) }}
{{- end }}

{{/* What selectors tell clusters apart by. With name overrides, one release can have several. */}}
{{- define "vltava.instance" -}}
{{ if or .Values.nameOverride .Values.fullnameOverride }}{{ include "vltava.name" . }}{{ else }}{{ .Release.Name }}{{ end }}
{{- end }}

{{/* A pod's DNS name is <pod>.<this>. */}}
{{- define "vltava.podDomain" -}}
{{ include "vltava.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* No override changes the name, because the rollout policy selects pods by it. */}}
{{- define "vltava.selector" -}}
app.kubernetes.io/name: vltava
app.kubernetes.io/instance: {{ include "vltava.instance" . | quote }}
{{- end }}

{{- define "vltava.labels" -}}
{{ include "vltava.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- /* Flux appends +DIGEST to the version. A label has no plus sign and at most 63 characters, and ends in a letter or digit. */}}
helm.sh/chart: {{ regexReplaceAll `[-_.]+$` (print .Chart.Name "-" .Chart.Version | replace "+" "_" | trunc 63) "" }}
{{- with .Values.commonLabels }}
{{ tpl (toYaml .) $ }}
{{- end }}
{{- end }}

{{/* Takes the root, the labels that select a pod, and the user's labels for it. */}}
{{- define "vltava.podLabels" -}}
{{- $root := first . }}
{{- $common := tpl (toYaml ($root.Values.commonLabels | default dict)) $root | fromYaml }}
{{- merge dict (index . 1) (last . | default dict) $common | toJson }}
{{- end }}

{{/*
The values under `global` that apply, as JSON. Earlier charts ignored them, and a running cluster can change neither its storage
class nor, safely, its registry. Those charts refused name overrides and `enabled`, so a cluster with one is not affected.
*/}}
{{- define "vltava.global" -}}
{{- $isUsed := kindIs "bool" .Values.useGlobal | ternary .Values.useGlobal (or .Values.nameOverride .Values.fullnameOverride (hasKey .Values "enabled")) }}
{{- and $isUsed .Values.global | default dict | toJson }}
{{- end }}

{{/* Empty unless the console has an HTTPS listener. */}}
{{- define "vltava.consoleHttpsPort" -}}
{{ get (.Values.config | default dict) "vltava.console.https.listener" | toString | splitList ":" | last }}
{{- end }}

{{/* `global.imageRegistry` does not apply to a repository that names its own registry. */}}
{{- define "vltava.image" -}}
{{- $image := .Values.image }}
{{- $registry := $image.registry }}
{{- if not (regexMatch `^([^/]*[.:][^/]*|localhost)/` $image.repository) }}
{{- $registry = (include "vltava.global" . | fromJson).imageRegistry | default $registry }}
{{- end }}
{{- with $registry }}{{ . }}/{{ end }}{{ $image.repository }}:{{ $image.tag }}{{ with $image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* The brokers' ServiceAccount. Empty means the namespace's default one. */}}
{{- define "vltava.serviceAccount" -}}
{{ if .Values.serviceAccountName }}{{ .Values.serviceAccountName }}{{ else if include "vltava.readsKubernetes" . }}{{ include "vltava.name" . }}{{ end }}
{{- end }}

{{/* Empty unless an init container uses the Kubernetes API. */}}
{{- define "vltava.readsKubernetes" -}}
{{ if or (.Values.rack).fromNode (include "vltava.listenersThatAre" (list . "Discovering") | fromJsonArray) }}true{{ end }}
{{- end }}

{{/* The Secret with the token for /metrics. Empty unless one is named, or the ServiceMonitor needs one. */}}
{{- define "vltava.metricsSecret" -}}
{{- $hasAuthorizer := or (include "vltava.hasAcls" .) (get (.Values.config | default dict) "authorizer.class.name") }}
{{- if (.Values.metrics).tokenSecretName }}
{{- .Values.metrics.tokenSecretName }}
{{- else if and $hasAuthorizer ((.Values.metrics).serviceMonitor).enabled }}
{{- include "vltava.name" . }}-metrics
{{- end }}
{{- end }}
