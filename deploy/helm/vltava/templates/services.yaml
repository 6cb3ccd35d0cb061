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
    - name: kafka
      port: 9092
    - name: controller
      port: 9093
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
    - name: kafka
      port: 9092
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
