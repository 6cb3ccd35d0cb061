{{- if (.Values.networkPolicy).enabled }}
{{- $name := include "vltava.name" . }}
{{- $policy := .Values.networkPolicy }}
{{- $instance := dict "app.kubernetes.io/instance" (include "vltava.instance" .) }}
{{- $helpers := list "vltava-scaling" "vltava-provisioning" "vltava-connect" }}
{{- $named := dict "key" "app.kubernetes.io/name" "operator" "In" }}
{{- $brokers := dict "matchLabels" (include "vltava.selector" . | fromYaml) }}
{{- $helperPods := dict "matchLabels" $instance "matchExpressions" (list (merge (dict "values" $helpers) $named)) }}
{{- $ownPods := list (dict "podSelector" $brokers) (dict "podSelector" $helperPods) }}

{{- /* An empty list of peers admits everyone. */}}
{{- $clients := list }}
{{- if eq (toString $policy.allowExternal) "false" }}
{{- $clients = append $ownPods (dict "podSelector" (dict "matchLabels" (dict (print $name "-client") "true"))) }}
{{- with $policy.ingressPodMatchLabels }}
{{- $clients = append $clients (dict "podSelector" (dict "matchLabels" .)) }}
{{- end }}
{{- with $policy.ingressNSMatchLabels }}
{{- $pods := dict "matchLabels" ($policy.ingressNSPodMatchLabels | default dict) }}
{{- $clients = append $clients (dict "namespaceSelector" (dict "matchLabels" .) "podSelector" $pods) }}
{{- end }}
{{- else if or $policy.ingressPodMatchLabels $policy.ingressNSMatchLabels }}
{{- fail "networkPolicy.ingressPodMatchLabels and ingressNSMatchLabels need networkPolicy.allowExternal=false" }}
{{- end }}
{{- if and $policy.ingressNSPodMatchLabels (not $policy.ingressNSMatchLabels) }}
{{- fail "networkPolicy.ingressNSPodMatchLabels needs networkPolicy.ingressNSMatchLabels" }}
{{- end }}

{{- $internalPorts := list }}
{{- range include "vltava.listenersThatAre" (list . "Internal") | fromJsonArray }}
{{- $internalPorts = append $internalPorts (printf "{port: %d}" (int .port)) }}
{{- end }}

{{- $egress := list dict }}
{{- if eq (toString $policy.allowExternalEgress) "false" }}
{{- /* OpenShift's DNS pods listen on 5353. */}}
{{- $dns := list }}
{{- range $port := list 53 5353 }}
{{- $dns = concat $dns (list (dict "port" $port "protocol" "UDP") (dict "port" $port "protocol" "TCP")) }}
{{- end }}
{{- $egress = concat (list (dict "ports" $dns) (dict "to" $ownPods)) ($policy.extraEgress | default list) }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
spec:
  podSelector: {{ toJson $brokers }}
  policyTypes: [Ingress, Egress]
  egress: {{ toJson $egress }}
  ingress:
    - ports: [{port: {{ include "vltava.controllerPort" . }}}]
      from: [{podSelector: {{ toJson $brokers }}}]
    - ports: [{{ join ", " $internalPorts }}{{ if (.Values.schemaRegistry).enabled }}, {port: 8081}{{ end }}]
      {{- with $clients }}
      from: {{ toJson . }}
      {{- end }}
    # Everyone may read the metrics, unless the console shares their port.
    - ports: [{port: 9644}{{ with include "vltava.consoleHttpsPort" . }}, {port: {{ . }}}{{ end }}]
      {{- if and $clients .Values.console.enabled }}
      from: {{ toJson $clients }}
      {{- end }}
    {{- range include "vltava.listenersThatAre" (list . "Exposed") | fromJsonArray }}
    - ports: [{port: {{ int .port }}}]
    {{- end }}
    {{- range $policy.extraIngress }}
    - {{ toJson . }}
    {{- end }}
---
# The Jobs and the Connect workers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-helpers
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
spec:
  podSelector: {{ toJson $helperPods }}
  policyTypes: [Ingress, Egress]
  egress: {{ toJson $egress }}
  ingress:
    - ports: [{port: 8083}]
      {{- with $clients }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
