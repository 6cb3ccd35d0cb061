{{/*
The listeners for clients, as a JSON list. Other templates read only this list, never `listeners` or `external`.

An entry has the values of `listeners`, with the defaults for `type`, `tls` and `authentication`, and these fields:
  path, id, portName  its name in errors, in the broker's settings, and as a port
  suffix              what tells its annotations and ConfigMap entries from those of other listeners
  protocol            its security protocol
  hosts               what the brokers advertise, by ordinal, if the values list that
  nodePorts           the brokers' node ports, by ordinal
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
Those trust only the authority of tls.secretName, and can log in only with SCRAM.
*/}}
{{- define "vltava.ownListener" -}}
{{- $first := dict }}
{{- range include "vltava.listenersThatAre" (list . "Internal") | fromJsonArray | reverse }}
{{- if and (not .tlsSecretName) (or (not .saslMechanisms) (has "SCRAM-SHA-512" .saslMechanisms)) }}
{{- $_ := set $first .authentication . }}
{{- end }}
{{- end }}
{{- if and (not $first.sasl) (include "vltava.hasAcls" .) }}
{{- fail "with ACLs, listeners needs an Internal listener with SCRAM-SHA-512 and no tlsSecretName, on which the chart's Jobs log in; add one, or set sasl.acls=false" }}
{{- end }}
{{- or $first.sasl $first.none | required "listeners needs an Internal listener for the chart's Jobs, with SCRAM-SHA-512 or no authentication, and no tlsSecretName" | toJson }}
{{- end }}

{{/* Empty unless the chart turns on the authorizer. */}}
{{- define "vltava.hasAcls" -}}
{{ if and .Values.sasl.secretName (ne (toString .Values.sasl.acls) "false") }}true{{ end }}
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
{{ $prefix }}.ssl.truststore.location: /etc/vltava/client-ca-{{ .name }}/ca.crt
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
{{- if .nodePorts }}{{ $entry }}.port}{{ else if eq .type "Ingress" }}443{{ else }}{{ int .port }}{{ end }}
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
