{{/* The name of the StatefulSet, and the prefix of all other names. */}}
{{- define "vltava.name" -}}
{{ .Release.Name }}{{ if not (contains "vltava" .Release.Name) }}-vltava{{ end }}
{{- end }}

{{/* A pod's DNS name is <pod>.<this>. */}}
{{- define "vltava.podDomain" -}}
{{ include "vltava.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "vltava.selector" -}}
app.kubernetes.io/name: vltava
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "vltava.labels" -}}
{{ include "vltava.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The brokers' ServiceAccount. Empty means the namespace's default one. */}}
{{- define "vltava.serviceAccount" -}}
{{ if .Values.serviceAccountName }}{{ .Values.serviceAccountName }}{{ else if (.Values.rack).fromNode }}{{ include "vltava.name" . }}{{ end }}
{{- end }}
