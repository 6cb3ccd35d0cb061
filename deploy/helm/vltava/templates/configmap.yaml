{{- $name := include "vltava.name" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
data:
  server.properties: {{ include "vltava.properties" . | quote }}
  # Tells the hooks of the next update whether it is a scale-in.
  replicas: {{ int .Values.replicas | quote }}
  {{- if and .Values.external.enabled (eq .Values.external.type "NodePort") }}
  # Each pod reads its own port, because the minimal image has no shell to calculate it.
  {{- range until (int .Values.replicas) }}
  {{ $name }}-{{ . }}.port: {{ add $.Values.external.nodePort 1 . | quote }}
  {{- end }}
  {{- end }}
  {{- if .Values.external.enabled }}
  {{- range $ordinal, $host := include "vltava.loadBalancerHosts" . | fromJsonArray }}
  {{ $name }}-{{ $ordinal }}.host: {{ quote $host }}
  {{- end }}
  {{- end }}
