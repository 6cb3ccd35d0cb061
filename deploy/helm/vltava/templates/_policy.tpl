{{/* The user, the registry credentials, the priority and the nodes of every pod. */}}
{{- define "vltava.podPolicy" -}}
{{- $default := dict "runAsNonRoot" true "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000 "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
securityContext: {{ include "vltava.securityContext" (list . $default .Values.podSecurityContext) }}
{{- $pullSecrets := list }}
{{- range concat .Values.image.pullSecrets ((include "vltava.global" . | fromJson).imagePullSecrets | default list) }}
{{- $pullSecrets = append $pullSecrets (kindIs "map" . | ternary . (dict "name" .)) }}
{{- end }}
{{- with $pullSecrets }}
imagePullSecrets: {{ uniq . | toJson }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* What every container has. */}}
{{- define "vltava.container" -}}
{{- $default := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
image: {{ include "vltava.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ include "vltava.securityContext" (list . $default .Values.containerSecurityContext) }}
{{- end }}

{{/*
Takes the root, the default fields and the user's. OpenShift assigns the ids, and by default refuses a pod that names others.
Brokers that already have fixed ids keep them, since their files belong to those.
*/}}
{{- define "vltava.securityContext" -}}
{{- $root := first . }}
{{- $context := index . 1 }}
{{- range $key, $value := last . }}
{{- $_ := set $context $key $value }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset $context $key }}
{{- end }}
{{- end }}
{{- /* A parent chart may use these keys for something else. */}}
{{- $adapt := $root.Values.global }}
{{- range list "compatibility" "openshift" "adaptSecurityContext" }}
{{- $adapt = and (kindIs "map" $adapt) (get $adapt .) }}
{{- end }}
{{- $adapt = $adapt | default "auto" | toString }}
{{- if and (eq $adapt "auto") ($root.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
{{- $running := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (include "vltava.name" $root) }}
{{- $adapt = dig "spec" "template" "spec" "securityContext" "runAsUser" nil $running | empty | ternary "force" "disabled" }}
{{- end }}
{{- if eq $adapt "force" }}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}
{{- end }}
{{- eq (toString $context.enabled) "false" | ternary dict (omit $context "enabled") | toJson }}
{{- end }}

{{/* Takes the root and a list of the user's, whose items continue one of the chart's lists. */}}
{{- define "vltava.extraItems" -}}
{{- with last . }}{{ tpl (toYaml .) (first $) }}{{ end }}
{{- end }}

{{/* Takes the root, and the values that may have extraEnvVarsCM and extraEnvVarsSecret. */}}
{{- define "vltava.envFrom" -}}
{{- $sources := list }}
{{- range $kind, $name := dict "configMapRef" (last .).extraEnvVarsCM "secretRef" (last .).extraEnvVarsSecret }}
{{- if $name }}
{{- $sources = append $sources (dict $kind (dict "name" (tpl $name (first $)))) }}
{{- end }}
{{- end }}
{{- with $sources }}envFrom: {{ toJson . }}{{ end }}
{{- end }}
