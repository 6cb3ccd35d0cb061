{{- if .Values.external.enabled }}
{{- $name := include "vltava.name" . }}
{{- $external := .Values.external }}
{{- /* The ordinal -1 stands for the bootstrap Service, which selects all ready brokers. */}}
{{- range $ordinal := untilStep -1 (int .Values.replicas) 1 }}
{{- $pod := ge $ordinal 0 | ternary (printf "%s-%d" $name $ordinal) "" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod | default $name }}-external
  labels:
    {{- include "vltava.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $external.type }}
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
