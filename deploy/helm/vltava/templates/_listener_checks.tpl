{{/* Refuses listeners that cannot work, and values that a listener would ignore. */}}
{{- define "vltava.checkListeners" -}}
{{- $controllerPort := include "vltava.controllerPort" . }}
{{- $ports := dict "9644" "the metrics" (include "vltava.consoleHttpsPort" .) "the console" }}
{{- if (.Values.schemaRegistry).enabled }}
{{- $_ := set $ports "8081" "the schema registry" }}
{{- end }}
{{- include "vltava.claim" (list $ports "port" $controllerPort "the nodes; a new installation can change controllerPort") }}
{{- $names := dict }}
{{- range list "kafka" "controller" "console" "connect" "headless" "http" }}
{{- $_ := set $names . "the chart" }}
{{- end }}
{{- $nodePorts := dict }}
{{- $hosts := dict }}
{{- range $listener := include "vltava.listeners" . | fromJsonArray }}
{{- include "vltava.claim" (list $names "name" .name .path) }}
{{- include "vltava.claim" (list $ports "port" (int .port) .path) }}
{{- range without (prepend .nodePorts .nodePort) nil }}
{{- include "vltava.claim" (list $nodePorts "node port" (int .) $listener.path) }}
{{- end }}
{{- include "vltava.checkLogin" (list $ .) }}
{{- include "vltava.checkExposure" (list $ .) }}
{{- range include "vltava.routedHosts" (list $ .) | fromJsonArray }}
{{- include "vltava.claim" (list $hosts "host" . $listener.path) }}
{{- end }}
{{- if and .discovers (regexMatch `^v?0\.1\.[0-5]([-@]|$)` $.Values.image.tag) }}
{{- fail (printf "%s: the image %s cannot discover load balancers. Upgrade it first, or set domain, loadBalancerIPs or loadBalancerNames" .path $.Values.image.tag) }}
{{- end }}
{{- $policy := $.Values.networkPolicy | default dict }}
{{- if and .discovers $policy.enabled (eq (toString $policy.allowExternalEgress) "false") (not $policy.extraEgress) }}
{{- fail (printf "%s discovers its load balancers, and needs a rule for the API server in networkPolicy.extraEgress" .path) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Opening a cluster takes an explicit choice. */}}
{{- define "vltava.checkOpenListeners" -}}
{{- range include "vltava.listeners" . | fromJsonArray }}
{{- if .isOpenUnasked }}
{{- fail (printf "%s: type=%s would admit clients from outside Kubernetes without a login. Set sasl.secretName or %[1]s.authentication=certificate. To admit everyone who can connect, set %[1]s.authentication=none" .path .type) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes the root and a listener. Returns the names that must each lead to only one of its Services, as JSON. */}}
{{- define "vltava.routedHosts" -}}
{{- $name := include "vltava.name" (first .) }}
{{- $listener := last . }}
{{- $hosts := list }}
{{- if eq $listener.type "Ingress" }}
{{- $hosts = append $listener.hosts ($listener.bootstrapHost | default (and $listener.domain (print $name "." $listener.domain))) }}
{{- end }}
{{- if $listener.domain }}
{{- range until (int (first .).Values.replicas) }}
{{- $hosts = append $hosts (printf "%s-%d.%s" $name . $listener.domain) }}
{{- end }}
{{- end }}
{{- compact $hosts | toJson }}
{{- end }}

{{/* Takes the owners so far, the kind of what they own, a new one of that kind, and its owner. */}}
{{- define "vltava.claim" -}}
{{- $key := index . 2 | toString }}
{{- with get (first .) $key }}
{{- fail (printf "%s: the %s %s is taken by %s" (last $) (index $ 1) $key .) }}
{{- end }}
{{- $_ := set (first .) $key (last .) }}
{{- end }}

{{/* Takes the root and a listener. */}}
{{- define "vltava.checkLogin" -}}
{{- $values := (first .).Values }}
{{- with last . }}
{{- if and .tls (not .tlsSecretName) (not $values.tls.secretName) }}
{{- fail (printf "%s.tls needs tls.secretName, or its own tlsSecretName" .path) }}
{{- end }}
{{- if and (not .tls) (or .tlsSecretName (eq .authentication "certificate") (eq .type "Ingress")) }}
{{- fail (printf "%s needs TLS, which tlsSecretName, authentication=certificate and type=Ingress depend on" .path) }}
{{- end }}
{{- if and (eq .authentication "sasl") (not $values.sasl.secretName) }}
{{- fail (printf "%s.authentication=sasl needs sasl.secretName" .path) }}
{{- end }}
{{- if and .saslMechanisms (ne .authentication "sasl") }}
{{- fail (printf "%s.saslMechanisms needs authentication=sasl" .path) }}
{{- end }}
{{- if and .clientCaSecretName (ne .authentication "certificate") }}
{{- fail (printf "%s.clientCaSecretName needs authentication=certificate" .path) }}
{{- end }}
{{- if and .trustBrokerCa (not (and .clientCaSecretName $values.tls.secretName)) }}
{{- fail (printf "%s.trustBrokerCa needs clientCaSecretName and tls.secretName" .path) }}
{{- end }}
{{- if and (eq .authentication "certificate") (not .clientCaSecretName) (not $values.tls.secretName) }}
{{- fail (printf "%s.authentication=certificate needs clientCaSecretName or tls.secretName" .path) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes the root and a listener. */}}
{{- define "vltava.checkExposure" -}}
{{- $replicas := int (first .).Values.replicas }}
{{- $listener := last . }}
{{- $path := $listener.path }}
{{- $keysByType := dict
  "NodePort" (list "advertisedPorts" "annotations" "nodePort" "brokerNodePorts" "host" "brokerHosts")
  "LoadBalancer" (list "advertisedPorts" "annotations" "className" "domain" "bootstrapHost" "loadBalancerIPs" "loadBalancerNames" "loadBalancerAnnotations" "loadBalancerSourceRanges")
  "Ingress" (list "advertisedPorts" "annotations" "className" "domain" "brokerHosts" "bootstrapHost") }}
{{- range $key, $value := $listener }}
{{- $types := list }}
{{- range $type, $keys := $keysByType }}
{{- if has $key $keys }}
{{- $types = append $types $type }}
{{- end }}
{{- end }}
{{- if and $value $types (not (has $listener.type $types)) }}
{{- fail (printf "%s.%s needs %[1]s.type=%[3]s" $path $key (join " or " $types)) }}
{{- end }}
{{- if and $value $types (kindIs "slice" $value) (ne $key "loadBalancerSourceRanges") (lt (len $value) $replicas) }}
{{- fail (printf "%s.%s needs an entry for each of the %d brokers, and has %d" $path $key $replicas (len $value)) }}
{{- end }}
{{- end }}
{{- with $listener }}
{{- if and (eq .type "NodePort") (not .nodePort) }}
{{- fail (printf "%s.type=NodePort needs nodePort, at which clients bootstrap" $path) }}
{{- end }}
{{- if and .advertisedPorts .discovers }}
{{- fail (printf "%s.advertisedPorts needs domain, loadBalancerIPs or loadBalancerNames" $path) }}
{{- end }}
{{- if and .bootstrapHost .loadBalancerIPs }}
{{- fail (printf "%s.bootstrapHost cannot be combined with loadBalancerIPs, one of which its Service could be given" $path) }}
{{- end }}
{{- if and .host .hosts }}
{{- fail (printf "%s takes host, or instead brokerHosts" $path) }}
{{- end }}
{{- if and (eq .type "LoadBalancer") .domain .hosts }}
{{- fail (printf "%s takes domain, or instead %[1]s.loadBalancerIPs or %[1]s.loadBalancerNames" $path) }}
{{- end }}
{{- if and (eq .type "Ingress") (eq (empty .domain) (empty .hosts)) }}
{{- fail (printf "%s.type=Ingress needs domain, or instead brokerHosts" $path) }}
{{- end }}
{{- $service := printf "%s-%d-%s" (include "vltava.name" (first $)) (sub $replicas 1) .name }}
{{- if and (ne .type "Internal") (gt (len $service) 63) }}
{{- fail (printf "%s needs a shorter name, because the Service name %s has more than 63 characters" $path $service) }}
{{- end }}
{{- end }}
{{- end }}
