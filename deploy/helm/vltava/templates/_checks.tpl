{{/* Refuses what values.schema.json cannot express. */}}
{{- define "vltava.checkValues" -}}
{{- $name := include "vltava.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,49}$" $name) }}
{{- fail (printf "the release name, nameOverride or fullnameOverride gives the Service name %q, which must start with a letter, have no dot, and have at most 50 characters" $name) }}
{{- end }}
{{- if lt (int .Values.replicas) (int .Values.voters) }}
{{- fail (printf "replicas (%d) must be at least voters (%d), because the first pods are the metadata quorum; for a single broker, install with voters=1" (int .Values.replicas) (int .Values.voters)) }}
{{- end }}
{{- if and (.Values.rack).followerFetching (not (.Values.rack).fromNode) }}
{{- fail "rack.followerFetching needs rack.fromNode" }}
{{- end }}
{{- if and .Values.tls.combinedKey (not .Values.tls.secretName) }}
{{- fail "tls.combinedKey needs tls.secretName" }}
{{- end }}
{{- if and .Values.tls.subject (not .Values.tls.secretName) }}
{{- fail "tls.subject needs tls.secretName" }}
{{- end }}
{{- with .Values.tieredStorage }}
{{- if and (or .secretName .endpoint .azureAccount .instanceCredentials) (not .url) }}
{{- fail "tiered storage needs tieredStorage.url" }}
{{- end }}
{{- $instance := "vltava.remote.storage.instance.credentials.enable" }}
{{- if and .url (not .secretName) (not .instanceCredentials) (ne (get ($.Values.config | default dict) $instance | toString) "true") }}
{{- fail "tieredStorage.url needs tieredStorage.secretName or tieredStorage.instanceCredentials" }}
{{- end }}
{{- if and .secretName .instanceCredentials }}
{{- fail "tieredStorage.instanceCredentials cannot be combined with tieredStorage.secretName" }}
{{- end }}
{{- if ne (hasPrefix "az://" (.url | default "")) (not (empty .azureAccount)) }}
{{- fail "an az:// URL and tieredStorage.azureAccount need each other" }}
{{- end }}
{{- end }}
{{- range $key, $_ := include "vltava.selector" . | fromYaml }}
{{- if hasKey ($.Values.podLabels | default dict) $key }}
{{- fail (printf "podLabels: %s is set by the chart" $key) }}
{{- end }}
{{- end }}
{{- range $key, $_ := include "vltava.labels" (dict "Values" (omit .Values "commonLabels") "Release" .Release "Chart" .Chart) | fromYaml }}
{{- if hasKey ($.Values.commonLabels | default dict) $key }}
{{- fail (printf "commonLabels: %s is set by the chart" $key) }}
{{- end }}
{{- end }}
{{- include "vltava.checkListeners" . }}
{{- $managed := include "vltava.managedSettings" . | fromYaml | keys }}
{{- $managed = concat $managed (list "node.id" "broker.id" "process.roles" "advertised.listeners" "log.dir" "vltava.journal.dir") }}
{{- range $key, $_ := .Values.config }}
{{- if not (regexMatch `^\w[-\w.]*$` $key) }}
{{- fail (printf "config: %q is not the name of a broker setting" $key) }}
{{- end }}
{{- if has $key $managed }}
{{- fail (printf "config: %s is set by the chart" $key) }}
{{- end }}
{{- end }}
{{- range .Values.extraEnvVars }}
{{- $key := regexReplaceAll "^KAFKA_(CFG_)?" .name "" | lower | replace "___" "-" | replace "_" "." }}
{{- if or (has .name (list "POD_NAME" "HOST_IP" "VLTAVA_BOOTSTRAP_SERVER")) (and (hasPrefix "KAFKA_" .name) (has $key $managed)) }}
{{- fail (printf "extraEnvVars: %s is set by the chart" .name) }}
{{- end }}
{{- end }}
{{- include "vltava.checkOpenListeners" . }}
{{- end }}

{{/* Nodes that differ in these cannot form one quorum, so a rolling update must not change them. */}}
{{- define "vltava.quorum" -}}
voters={{ int .Values.voters }}, tls={{ not (empty .Values.tls.secretName) }}{{ if eq (include "vltava.controllerProtocol" .) "SASL_PLAINTEXT" }}, sasl=true{{ end }}
{{- if ne (include "vltava.controllerPort" .) "9093" }}, controllerPort={{ include "vltava.controllerPort" . }}{{ end }}
{{- end }}

{{- define "vltava.checkUpgrade" -}}
{{- $wanted := include "vltava.quorum" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "vltava.name" .) | dig "metadata" "annotations" "vltava/quorum" $wanted }}
{{- if ne $running $wanted }}
{{- fail (printf "a rolling update cannot change the quorum from (%s) to (%s); see the limits in docs/operate/kubernetes.md" $running $wanted) }}
{{- end }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "vltava.name" .) }}
{{- $claims := dig "spec" "volumeClaimTemplates" list $statefulSet }}
{{- if and $statefulSet (ne (empty $claims) (empty (include "vltava.createsClaims" .))) }}
{{- fail "an upgrade cannot change persistence, because Kubernetes cannot change the claims of a StatefulSet" }}
{{- end }}
{{- if and $claims (ne (gt (len $claims) 1) (not (empty .Values.storage.journalSize))) }}
{{- fail "storage.journalSize cannot be added or removed by an upgrade, because Kubernetes cannot change the claims of a StatefulSet" }}
{{- end }}
{{- range $claims }}
{{- $size := .spec.resources.requests.storage }}
{{- $wanted := eq .metadata.name "data" | ternary $.Values.storage.size $.Values.storage.journalSize }}
{{- if ne (include "vltava.bytes" $size) (include "vltava.bytes" $wanted) }}
{{- fail (printf "an upgrade alone cannot change the size of the %s volumes from %s to %s; see \"Grow the volumes\" in docs/operate/kubernetes.md" .metadata.name $size $wanted) }}
{{- end }}
{{- end }}
{{- /* A broker tells a client only of the brokers that have a listener of the same name. */}}
{{- range $listener := include "vltava.listeners" . | fromJsonArray }}
{{- range (dig "spec" "template" "spec" "containers" list $statefulSet | first | default dict).ports }}
{{- if and (eq (int .containerPort) (int $listener.port)) (not (has .name (list $listener.portName "schema-registry"))) }}
{{- fail (printf "%s: a rolling update cannot rename the listener on port %d, because old and new brokers would hide each other from its clients. Keep the name %s, or add the new listener on another port" $listener.path (int $listener.port) (eq .name "kafka" | ternary "internal" .name)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Refuses an upgrade that would stop a running broker while another is unready. A broker that runs may vote even if it is unready.
The StatefulSet controller replaces pods from the highest ordinal down, and waits only for the higher ones. An unready pod is
therefore safe if no broker runs above it. That is the state in which a bad setting stops an update, so its correction passes.
*/}}
{{- define "vltava.checkReadiness" -}}
{{- $name := include "vltava.name" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $replacesPods := ne (dig "metadata" "annotations" "vltava/pod-template" "" $running) (include "vltava.pod" . | sha256sum) }}
{{- if and $running $replacesPods (ne (int .Values.allowUnreadyAtRevision) .Release.Revision) }}
{{- $unready := list }}
{{- range until (int (min $running.spec.replicas .Values.replicas)) }}
{{- $podName := printf "%s-%d" $name . }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
{{- if and $unready (include "vltava.isRunning" $pod) }}
{{- fail (printf "this upgrade would stop %s, and these pods are not ready: %s. Repair them first, or add --set allowUnreadyAtRevision=%d if the upgrade is the repair; see docs/operate/kubernetes.md" $podName (join ", " $unready) $.Release.Revision) }}
{{- end }}
{{- if not (include "vltava.isReady" $pod) }}
{{- $unready = append $unready $podName }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Empty unless the given pod's broker is running. */}}
{{- define "vltava.isRunning" -}}
{{- range dig "status" "containerStatuses" list . }}
{{- if and (eq .name "broker") (hasKey .state "running") }}true{{ end }}
{{- end }}
{{- end }}

{{/* Empty unless the given pod is ready and not terminating. */}}
{{- define "vltava.isReady" -}}
{{- if not (dig "metadata" "deletionTimestamp" "" .) }}
{{- range dig "status" "conditions" list . }}
{{- if and (eq .type "Ready") (eq .status "True") }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}
