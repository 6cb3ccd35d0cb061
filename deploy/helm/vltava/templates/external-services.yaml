{{- if .Values.external.enabled }}
{{- $name := include "vltava.name" . }}
{{- $external := .Values.external }}
{{- /* The ordinal -1 stands for the bootstrap Service, which selects all ready brokers. */}}
{{- /* Load balancers by address have none, because it could be given one of the brokers' addresses. */}}
{{- $first := include "vltava.loadBalancerHosts" . | fromJsonArray | empty | ternary -1 0 }}
{{- range $ordinal := untilStep $first (int .Values.replicas) 1 }}
{{- $pod := ge $ordinal 0 | ternary (printf "%s-%d" $name $ordinal) "" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod | default $name }}-external
  labels:
    {{- include "vltava.labels" $ | nindent 4 }}
  {{- $own := dict }}
  {{- if and $pod $external.loadBalancerAnnotations }}
  {{- $own = index $external.loadBalancerAnnotations $ordinal }}
  {{- end }}
  {{- with merge dict $own $external.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $external.type }}
  {{- with $external.loadBalancerIPs }}
  loadBalancerIP: {{ index . $ordinal | quote }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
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
    - name: external
      port: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.nodePort 1 $ordinal }}
      {{- end }}
{{- end }}
{{- end }}
