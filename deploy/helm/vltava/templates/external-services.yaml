{{- $name := include "vltava.name" . }}
{{- range $listener := include "vltava.listenersThatAre" (list . "Exposed") | fromJsonArray }}
{{- $isIngress := eq .type "Ingress" }}
{{- /* The ordinal -1 stands for the bootstrap Service, which selects all ready brokers. */}}
{{- /* Load balancers by address have none, because it could be given one of the brokers' addresses. */}}
{{- $hasBootstrap := or (not .hosts) .nodePort .bootstrapHost }}
{{- range $ordinal := untilStep (empty $hasBootstrap | ternary 0 -1) (int $.Values.replicas) 1 }}
{{- $pod := ge $ordinal 0 | ternary (printf "%s-%d" $name $ordinal) "" }}
{{- $service := print ($pod | default $name) "-" $listener.name }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $service }}
  labels:
    {{- include "vltava.labels" $ | nindent 4 }}
  {{- $own := dict }}
  {{- if and $pod $listener.loadBalancerAnnotations }}
  {{- $own = index $listener.loadBalancerAnnotations $ordinal }}
  {{- end }}
  {{- $annotations := merge dict $own ($listener.annotations | default dict) }}
  {{- if and $annotations (not $isIngress) }}
  annotations: {{ toJson $annotations }}
  {{- end }}
spec:
  type: {{ $isIngress | ternary "ClusterIP" $listener.type }}
  {{- if and $listener.className (not $isIngress) }}
  loadBalancerClass: {{ quote $listener.className }}
  {{- end }}
  {{- with $listener.loadBalancerIPs }}
  loadBalancerIP: {{ index . $ordinal | quote }}
  {{- end }}
  {{- with $listener.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "vltava.selector" $ | nindent 4 }}
    {{- if $pod }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
    {{- end }}
  {{- if $pod }}
  # A broker that is not ready may still lead partitions.
  publishNotReadyAddresses: true
  {{- end }}
  ports:
    - name: {{ quote $listener.portName }}
      port: {{ int $listener.port }}
      {{- with $listener.nodePorts }}
      nodePort: {{ index (prepend . $listener.nodePort) (add1 $ordinal) | int }}
      {{- end }}
{{- if $isIngress }}
{{- $host := print ($pod | default $name) "." $listener.domain }}
{{- if not $pod }}
{{- $host = $listener.bootstrapHost | default $host }}
{{- else if $listener.hosts }}
{{- $host = index $listener.hosts $ordinal }}
{{- end }}
{{- /* Kafka's protocol is not HTTP, so the controller must route by the TLS server name and leave the connection alone. */}}
{{- $passthrough := dict "nginx.ingress.kubernetes.io/ssl-passthrough" "true" "route.openshift.io/termination" "passthrough" }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $service }}
  labels:
    {{- include "vltava.labels" $ | nindent 4 }}
  annotations: {{ merge $annotations $passthrough | toJson }}
spec:
  {{- with $listener.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          # OpenShift passes TLS through only for a rule without a path.
          - pathType: ImplementationSpecific
            backend:
              service:
                name: {{ $service }}
                port:
                  number: {{ int $listener.port }}
{{- end }}
{{- end }}
{{- end }}
