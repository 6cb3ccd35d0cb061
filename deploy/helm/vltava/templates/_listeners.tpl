{{/*
The listeners for clients, as a JSON list. Other templates read only this list, never `listeners` or `external`.

An entry has the values of `listeners`, with the defaults for `type`, `tls` and `authentication`, and these fields:
  path, id, portName  its name in errors, in the broker's settings, and as a port
  suffix              what tells its annotations and ConfigMap entries from those of other listeners
  protocol            its security protocol
  hosts               what the brokers advertise, by ordinal, if the values list that
  nodePorts           the brokers' node ports, by ordinal
  ports               the ports that the brokers advertise, by ordinal, unless the type gives all the same
  isOpenUnasked       whether it is exposed without a login, although the values do not say `authentication: none`
  discovers           whether the brokers ask the Kubernetes API for their addresses
*/}}
{{- define "vltava.listeners" -}}
{{- $declared := list }}
{{- range .Values.listeners | default (list (dict "name" "internal" "port" 9092)) }}
{{- $declared = append $declared (merge (dict "path" (printf "listeners[%s]" .name)) .) }}
{{- end }}
{{- with .Values.external }}
{{- if .enabled }}
{{- $unused := eq .type "NodePort" | ternary (list "domain") (list "nodePort" "host") }}
{{- $external := omit . "enabled" (first $unused) (last $unused) }}
{{- $declared = append $declared (merge (dict "path" "external" "name" "external" "port" 9094) $external) }}
{{- end }}
{{- end }}

{{- range $listener := $declared }}
{{- $_ := set . "type" (.type | default "Internal") }}
{{- $_ := set . "tls" (kindIs "bool" .tls | ternary .tls (not (empty (or .tlsSecretName $.Values.tls.secretName)))) }}
{{- $_ := set . "isOpenUnasked" (and (ne .type "Internal") (not .authentication) (not $.Values.sasl.secretName)) }}
{{- $_ := set . "authentication" (.authentication | default (empty $.Values.sasl.secretName | ternary "none" "sasl")) }}
{{- $_ := set . "id" (upper .name) }}
{{- $_ := set . "portName" (eq .name "internal" | ternary "kafka" .name) }}
{{- $_ := set . "suffix" (eq .name "external" | ternary "" (print "." .name)) }}
{{- $_ := set . "protocol" (print (eq .authentication "sasl" | ternary "SASL_" "") (.tls | ternary "SSL" "PLAINTEXT")) }}
{{- $_ := set . "hosts" (or .brokerHosts .loadBalancerNames .loadBalancerIPs list) }}
{{- $_ := set . "discovers" (and (eq .type "LoadBalancer") (not .domain) (not .hosts)) }}
{{- $nodePorts := list }}
{{- if eq .type "NodePort" }}
{{- range until (int $.Values.replicas) }}
{{- $nodePorts = append $nodePorts (add $listener.nodePort 1 .) }}
{{- end }}
{{- end }}
{{- $_ := set . "nodePorts" (.brokerNodePorts | default $nodePorts) }}
{{- $_ := set . "ports" (.advertisedPorts | default .nodePorts) }}
{{- end }}
{{- toJson $declared }}
{{- end }}

{{/* Takes the root and "Internal", "Exposed" or "Discovering". Returns those listeners as JSON. */}}
{{- define "vltava.listenersThatAre" -}}
{{- $chosen := list }}
{{- range include "vltava.listeners" (first .) | fromJsonArray }}
{{- if get (dict "Internal" (eq .type "Internal") "Exposed" (ne .type "Internal") "Discovering" .discovers) (last $) }}
{{- $chosen = append $chosen . }}
{{- end }}
{{- end }}
{{- toJson $chosen }}
{{- end }}

{{/*
The listener of the Jobs, the workers, the console, the schema registry and commands in a pod, as JSON.
Those trust only the authority of tls.secretName. They log in with SCRAM, or else the Jobs present the brokers' certificate.
*/}}
{{- define "vltava.ownListener" -}}
{{- $first := dict }}
{{- range include "vltava.listenersThatAre" (list . "Internal") | fromJsonArray | reverse }}
{{- $takesScram := or (not .saslMechanisms) (has "SCRAM-SHA-512" .saslMechanisms) }}
{{- if and (not .tlsSecretName) $takesScram (or (not .clientCaSecretName) .trustBrokerCa) }}
{{- $_ := set $first .authentication . }}
{{- end }}
{{- end }}
{{- $hasAcls := include "vltava.hasAcls" . }}
{{- $own := or $first.sasl (and (not $hasAcls) $first.none) $first.certificate }}
{{- if not $own }}
{{- fail "listeners needs an Internal listener without tlsSecretName, on which the chart's Jobs log in: one with SCRAM-SHA-512, which needs sasl.secretName, or one with authentication=certificate, which needs trustBrokerCa if it has clientCaSecretName" }}
{{- end }}
{{- if eq $own.authentication "certificate" }}
{{- if and $hasAcls (not .Values.tls.subject) }}
{{- fail "with ACLs, the chart's Jobs need a super user: set tls.subject to the subject of the brokers' certificate, such as CN=vltava" }}
{{- end }}
{{- if or .Values.console.enabled (.Values.connect).enabled }}
{{- fail "the console and the workers cannot log in with a certificate; add an Internal listener with SCRAM-SHA-512 and no tlsSecretName" }}
{{- end }}
{{- end }}
{{- toJson $own }}
{{- end }}

{{/* Empty unless the chart turns on the authorizer. */}}
{{- define "vltava.hasAcls" -}}
{{ if kindIs "bool" .Values.sasl.acls | ternary .Values.sasl.acls .Values.sasl.secretName }}true{{ end }}
{{- end }}

{{- define "vltava.controllerPort" -}}
{{ .Values.controllerPort | default 9093 | int }}
{{- end }}

{{/* Nodes identify each other by their certificate, or else by a login. */}}
{{- define "vltava.controllerProtocol" -}}
{{ if .Values.tls.secretName }}SSL{{ else if .Values.sasl.secretName }}SASL_PLAINTEXT{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* The settings that name the listeners, and those of single listeners, as YAML. */}}
{{- define "vltava.listenerSettings" -}}
{{- $bound := list }}
{{- $protocols := list }}
{{- range include "vltava.listenersThatAre" (list . "Internal") | fromJsonArray }}
{{- $bound = append $bound (printf "%s://:%d" .id (int .port)) }}
{{- end }}
{{- $bound = append $bound (print "CONTROLLER://:" (include "vltava.controllerPort" .)) }}
{{- range include "vltava.listenersThatAre" (list . "Exposed") | fromJsonArray }}
{{- $bound = append $bound (printf "%s://:%d" .id (int .port)) }}
{{- end }}
{{- range include "vltava.listeners" . | fromJsonArray }}
{{- $protocols = append $protocols (print .id ":" .protocol) }}
{{- $prefix := print "listener.name." .name }}
{{- with .saslMechanisms }}
{{ $prefix }}.sasl.enabled.mechanisms: {{ join "," . }}
{{- end }}
{{- if .tlsSecretName }}
{{ $prefix }}.ssl.keystore.type: PEM
{{ $prefix }}.ssl.keystore.key: ${directory:/etc/vltava/tls-{{ .name }}:tls.key}
{{ $prefix }}.ssl.keystore.certificate.chain: ${directory:/etc/vltava/tls-{{ .name }}:tls.crt}
{{- if $.Values.tls.combinedKey }}
{{ $prefix }}.ssl.keystore.location: ""
{{- end }}
{{- end }}
{{- if eq .authentication "certificate" }}
{{ $prefix }}.ssl.client.auth: required
{{- end }}
{{- if .clientCaSecretName }}
{{ $prefix }}.ssl.truststore.type: PEM
{{- if .trustBrokerCa }}
{{ $prefix }}.ssl.truststore.location: ""
{{ $prefix }}.ssl.truststore.certificates: "${directory:/etc/vltava/client-ca-{{ .name }}:ca.crt}\n${directory:/etc/vltava/tls:ca.crt}"
{{- else }}
{{ $prefix }}.ssl.truststore.location: /etc/vltava/client-ca-{{ .name }}/ca.crt
{{- end }}
{{- end }}
{{- end }}
{{- $own := include "vltava.ownListener" . | fromJson }}
{{- if not (or .Values.listeners .Values.external.enabled) }}
{{- /* This entry has no effect, but removing it would restart the brokers of existing releases. */}}
{{- $protocols = append $protocols (print "EXTERNAL:" $own.protocol) }}
{{- end }}
listeners: {{ join "," $bound }}
listener.security.protocol.map: {{ join "," $protocols }},CONTROLLER:{{ include "vltava.controllerProtocol" . }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: {{ quote $own.id }}
{{- end }}

{{/* advertised.listeners. It does not depend on `replicas`, so that scaling restarts no broker. */}}
{{- define "vltava.advertisedListeners" -}}
{{- $podHost := print "$(POD_NAME)." (include "vltava.podDomain" .) }}
{{- range include "vltava.listenersThatAre" (list . "Internal") | fromJsonArray }}
{{- .id }}://{{ $podHost }}:{{ int .port }},
{{- end -}}
CONTROLLER://{{ $podHost }}:{{ include "vltava.controllerPort" . }}
{{- range include "vltava.listenersThatAre" (list . "Exposed") | fromJsonArray -}}
,{{ .id }}://
{{- $entry := print "${directory:/etc/vltava/config:$(POD_NAME)" .suffix }}
{{- if .discovers -}}
${directory:/etc/vltava/addresses:{{ .name }}}
{{- else }}
{{- if .hosts }}{{ $entry }}.host}{{ else if .domain }}$(POD_NAME).{{ .domain }}{{ else }}{{ .host | default "$(HOST_IP)" }}{{ end }}:
{{- if .ports }}{{ $entry }}.port}{{ else if eq .type "Ingress" }}443{{ else }}{{ int .port }}{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The internal listeners, as items of a Service's `ports`. */}}
{{- define "vltava.servicePorts" -}}
{{- range include "vltava.listenersThatAre" (list . "Internal") | fromJsonArray }}
- name: {{ quote .portName }}
  port: {{ int .port }}
{{- end }}
{{- end }}
