{{/* Another name than the brokers', whose Services, budget and rollout policy must not select workers. */}}
{{- define "vltava.connect.selector" -}}
app.kubernetes.io/name: vltava-connect
app.kubernetes.io/instance: {{ include "vltava.instance" . | quote }}
{{- end }}

{{/* The worker settings that the chart derives from its values, as YAML. `connect.config` cannot replace them. */}}
{{- define "vltava.connect.managedSettings" -}}
{{- $own := include "vltava.ownListener" . | fromJson -}}
bootstrap.servers: {{ include "vltava.name" . }}.{{ .Release.Namespace }}.svc:{{ int $own.port }}
security.protocol: {{ $own.protocol }}
listeners: http://0.0.0.0:8083
rest.advertised.host.name: ${env:POD_IP}
config.providers: secret,login
config.providers.secret.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.secret.param.allowed.paths: /etc/vltava/connect
{{- /* Without allowed paths, only this file can use a provider. A connector cannot read the workers' password. */}}
config.providers.login.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- if .Values.connect.usersSecretName }}
vltava.rest.credentials.file: /etc/vltava/users/users
{{- end }}
{{- if $own.tls }}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/vltava/tls/ca.crt
{{- end }}
{{- if eq $own.authentication "sasl" }}
sasl.mechanism: SCRAM-SHA-512
{{- /* In sasl.jaas.config, a password's quotes and backslashes would be syntax. */}}
sasl.username: ${login:/etc/vltava/sasl:username}
sasl.password: ${login:/etc/vltava/sasl:password}
{{- end }}
{{- end }}

{{/* The worker settings that `connect.config` may replace. */}}
{{- define "vltava.connect.defaultSettings" -}}
{{- $name := print (include "vltava.name" .) "-connect" }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
group.id: {{ $name }}
{{- range $kind, $topic := dict "config" "configs" "offset" "offsets" "status" "status" }}
{{ $kind }}.storage.topic: {{ $name }}-{{ $topic }}
{{ $kind }}.storage.replication.factor: {{ min 3 $.Values.voters }}
{{- end }}
key.converter: org.apache.kafka.connect.json.JsonConverter
value.converter: org.apache.kafka.connect.json.JsonConverter
{{- /* A Deployment's pod does not return, so its tasks need not wait for it. */}}
scheduled.rebalance.max.delay.ms: 0
vltava.rest.allowed.hosts: {{ list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) | join "," }}
{{- end }}

{{/* worker.properties. */}}
{{- define "vltava.connect.properties" -}}
{{- include "vltava.propertiesFile" (list (include "vltava.connect.defaultSettings" . | fromYaml) .Values.connect.config (include "vltava.connect.managedSettings" . | fromYaml)) }}
{{- end }}

{{- define "vltava.connect.checkValues" -}}
{{- $connect := .Values.connect }}
{{- $logsIn := eq (include "vltava.ownListener" . | fromJson).authentication "sasl" }}
{{- if eq $logsIn (empty $connect.saslSecretName) }}
{{- fail "with workers, an internal listener with SASL and connect.saslSecretName need each other" }}
{{- end }}
{{- if and $logsIn (not $connect.usersSecretName) }}
{{- fail "with SASL, workers need connect.usersSecretName: otherwise any pod could act as their user" }}
{{- end }}
{{- range $key, $_ := include "vltava.connect.selector" . | fromYaml }}
{{- if hasKey ($connect.podLabels | default dict) $key }}
{{- fail (printf "connect.podLabels: %s is set by the chart" $key) }}
{{- end }}
{{- end }}
{{- $managed := include "vltava.connect.managedSettings" . | fromYaml }}
{{- range $key, $_ := $connect.config }}
{{- if not (regexMatch `^\w[-\w.]*$` $key) }}
{{- fail (printf "connect.config: %q is not the name of a worker setting" $key) }}
{{- end }}
{{- if hasKey $managed $key }}
{{- fail (printf "connect.config: %s is set by the chart" $key) }}
{{- end }}
{{- end }}
{{- end }}
