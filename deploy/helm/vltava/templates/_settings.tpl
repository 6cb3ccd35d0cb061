{{/* The settings that the chart derives from its values, as YAML. `config` cannot replace them. */}}
{{- define "vltava.managedSettings" -}}
{{- $name := include "vltava.name" . }}
{{- $tls := .Values.tls }}
{{- $own := include "vltava.ownListener" . | fromJson }}
{{- $voters := list }}
{{- range until (int .Values.voters) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:%s" . $name . (include "vltava.podDomain" $) (include "vltava.controllerPort" $)) }}
{{- end }}
controller.quorum.voters: {{ join "," $voters }}
{{- include "vltava.listenerSettings" . }}
log.dirs: /var/lib/vltava/data
{{- if .Values.storage.journalSize }}
vltava.journal.dir: /var/lib/vltava-journal
{{- end }}
config.providers: directory
config.providers.directory.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
vltava.http.listener: 0.0.0.0:9644
{{- if (.Values.rack).fromNode }}
broker.rack: ${directory:/etc/vltava/rack:rack}
{{- end }}
{{- if (.Values.rack).followerFetching }}
replica.selector.class: org.apache.kafka.common.replica.RackAwareReplicaSelector
{{- end }}
vltava.console.enable: {{ .Values.console.enabled }}
{{- if .Values.console.enabled }}
{{- $service := printf "%s-console.%s" $name .Release.Namespace }}
{{- $hosts := list (print $name "-console") $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}
vltava.console.hosts: {{ concat $hosts .Values.console.hosts | join "," }}
vltava.console.listener.name: {{ quote $own.id }}
{{- end }}
{{- if (.Values.schemaRegistry).enabled }}
vltava.schema.registry.listener: 0.0.0.0:8081
vltava.schema.registry.listener.name: {{ quote $own.id }}
{{- end }}
{{- $tiered := .Values.tieredStorage | default dict }}
{{- if $tiered.url }}
remote.log.storage.system.enable: true
{{- range $key, $value := pick $tiered "url" "endpoint" "region" }}
{{- if $value }}
vltava.remote.storage.{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- with $tiered.azureAccount }}
vltava.remote.storage.azure.account.name: {{ toJson . }}
{{- end }}
{{- if $tiered.instanceCredentials }}
vltava.remote.storage.instance.credentials.enable: true
{{- end }}
{{- end }}
{{- if $tiered.secretName }}
{{- if hasPrefix "gs://" ($tiered.url | default "") }}
vltava.remote.storage.gcs.service.account.key: ${directory:/etc/vltava/tiered-storage:serviceAccountKey}
{{- else if hasPrefix "az://" ($tiered.url | default "") }}
vltava.remote.storage.azure.account.key: ${directory:/etc/vltava/tiered-storage:accountKey}
{{- else }}
vltava.remote.storage.access.key.id: ${directory:/etc/vltava/tiered-storage:accessKeyId}
vltava.remote.storage.secret.access.key: ${directory:/etc/vltava/tiered-storage:secretAccessKey}
{{- end }}
{{- end }}
{{- if $tls.secretName }}
listener.name.controller.ssl.client.auth: required
ssl.truststore.type: PEM
ssl.truststore.location: /etc/vltava/tls/ca.crt
ssl.keystore.type: PEM
{{- if $tls.combinedKey }}
ssl.keystore.location: /etc/vltava/tls/{{ $tls.combinedKey }}
{{- else }}
ssl.keystore.key: ${directory:/etc/vltava/tls:tls.key}
ssl.keystore.certificate.chain: ${directory:/etc/vltava/tls:tls.crt}
{{- end }}
{{- end }}
{{- if .Values.sasl.secretName }}
{{- $user := `[name="${directory:/etc/vltava/sasl:username}",password="${directory:/etc/vltava/sasl:password}"]` }}
vltava.scram.initial.users: SCRAM-SHA-512={{ $user }},SCRAM-SHA-256={{ $user }}
{{- end }}
{{- if include "vltava.hasAcls" . }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
{{- end }}
{{- if eq (include "vltava.controllerProtocol" .) "SASL_PLAINTEXT" }}
{{- /* A node bypasses ACLs, so nodes must log in. Their user is not stored, so it works on no other listener. */}}
sasl.mechanism.controller.protocol: SCRAM-SHA-512
listener.name.controller.sasl.enabled.mechanisms: SCRAM-SHA-512
listener.name.controller.scram-sha-512.sasl.jaas.config: >-
  org.apache.kafka.common.security.scram.ScramLoginModule required
  username="vltava-node" password="${directory:/etc/vltava/sasl:controller-password}";
vltava.node.principals: User:vltava-node
{{- end }}
{{- end }}

{{/* The settings that `config` may replace. None depends on `replicas`, so that scaling restarts no broker. */}}
{{- define "vltava.defaultSettings" -}}
default.replication.factor: {{ min 3 .Values.voters }}
min.insync.replicas: {{ min 2 .Values.voters }}
{{- if and .Values.console.enabled (.Values.connect).enabled }}
vltava.console.connect.url: http://{{ include "vltava.name" . }}-connect:8083
{{- end }}
{{- if .Values.sasl.secretName }}
sasl.enabled.mechanisms: SCRAM-SHA-512,SCRAM-SHA-256
{{- end }}
{{- with compact (list (and .Values.sasl.secretName "${directory:/etc/vltava/sasl:username}") .Values.tls.subject) }}
super.users: {{ print "User:" (join ";User:" .) | toJson }}
{{- end }}
{{- with .Values.tls.subject }}
{{- /* By default, super users that `config` adds could connect as nodes. */}}
vltava.node.principals: {{ print "User:" . | toJson }}
{{- end }}
{{- end }}

{{/* server.properties. */}}
{{- define "vltava.properties" -}}
{{- include "vltava.propertiesFile" (list (include "vltava.defaultSettings" . | fromYaml) .Values.config (include "vltava.managedSettings" . | fromYaml)) }}
{{- end }}

{{/* Takes a list of settings, of which later ones win. toJson keeps a large number out of exponent notation. */}}
{{- define "vltava.propertiesFile" -}}
{{- $settings := dict }}
{{- range $source := . }}
{{- range $key, $value := $source }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- end }}
{{- range $key, $value := $settings }}
{{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
{{- $key }}={{ $text | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{ end }}
{{- end }}
