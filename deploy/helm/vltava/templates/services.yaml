{{- $name := include "vltava.name" . -}}
# A name for each pod. Brokers must find each other before they are ready, or no quorum forms.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
    {{- if ((.Values.metrics).serviceMonitor).enabled }}
    vltava/metrics: "true"
    {{- end }}
spec:
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    {{- include "vltava.servicePorts" . | trim | nindent 4 }}
    - name: controller
      port: {{ include "vltava.controllerPort" . }}
    - name: http
      port: 9644
---
# The bootstrap address for clients in the cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
  ports:
    {{- include "vltava.servicePorts" . | trim | nindent 4 }}
    {{- if (.Values.schemaRegistry).enabled }}
    - name: schema-registry
      port: 8081
    {{- end }}
{{- if .Values.console.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-console
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "vltava.selector" . | nindent 4 }}
  # A console session exists on one broker only.
  sessionAffinity: ClientIP
  ports:
    - name: http
      port: 9644
    {{- with include "vltava.consoleHttpsPort" . }}
    - name: https
      port: {{ . }}
    {{- end }}
{{- end }}
