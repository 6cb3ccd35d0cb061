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
  {{- range $listener := include "vltava.listeners" . | fromJsonArray }}
  {{- /* Each pod reads its own port, because the minimal image has no shell to calculate it. */}}
  {{- range $ordinal, $port := .ports }}
  {{ $name }}-{{ $ordinal }}{{ $listener.suffix }}.port: {{ int $port | quote }}
  {{- end }}
  {{- range $ordinal, $host := .hosts }}
  {{ $name }}-{{ $ordinal }}{{ $listener.suffix }}.host: {{ quote $host }}
  {{- end }}
  {{- end }}
