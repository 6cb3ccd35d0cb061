{{/* What the pods of all Jobs share. They are clients that act as the super user. */}}

{{/* The pod template up to its containers. Takes the root, the Job's role, and the values with its labels and annotations. */}}
{{- define "vltava.jobPod" -}}
{{- $role := index . 1 }}
{{- $values := last . | default dict }}
{{- with first . }}
{{- /* With the brokers' labels, it would join their Services and their disruption budget. */}}
{{- $labels := dict "app.kubernetes.io/name" (print "vltava-" $role) "app.kubernetes.io/instance" (include "vltava.instance" .) }}
{{- $annotations := dict "vltava/client-properties" (include "vltava.clientProperties" .) -}}
metadata:
  labels: {{ include "vltava.podLabels" (list . $labels $values.podLabels) }}
  annotations: {{ merge $annotations ($values.podAnnotations | default dict) | toJson }}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- include "vltava.podPolicy" . | nindent 2 }}
  {{- with (.Values.affinity).nodeAffinity }}
  affinity:
    nodeAffinity: {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "vltava.jobArguments" -}}
{{- $servers := list }}
{{- range until (int .Values.voters) }}
{{- $servers = append $servers (printf "%s-%d.%s:9092" (include "vltava.name" $) . (include "vltava.podDomain" $)) }}
{{- end -}}
- --bootstrap-server={{ join "," $servers }}
- --command-config=/etc/vltava/client/client.properties
{{- end }}

{{- define "vltava.jobMounts" -}}
- name: client
  mountPath: /etc/vltava/client
  readOnly: true
{{- range $volume, $secret := dict "tls" .Values.tls.secretName "sasl" .Values.sasl.secretName }}
{{- if $secret }}
- name: {{ $volume }}
  mountPath: /etc/vltava/{{ $volume }}
  readOnly: true
{{- end }}
{{- end }}
{{- end }}

{{- define "vltava.jobVolumes" -}}
- name: client
  downwardAPI:
    items:
      - path: client.properties
        fieldRef:
          fieldPath: metadata.annotations['vltava/client-properties']
{{- range $volume, $secret := dict "tls" .Values.tls.secretName "sasl" .Values.sasl.secretName }}
{{- if $secret }}
- name: {{ $volume }}
  secret:
    secretName: {{ quote $secret }}
    defaultMode: 0440
    optional: true
{{- end }}
{{- end }}
{{- end }}

{{/* The client's settings. They refer to the Secrets, and contain none. */}}
{{- define "vltava.clientProperties" -}}
security.protocol={{ include "vltava.protocol" . }}
{{- if or .Values.tls.secretName .Values.sasl.secretName }}
{{- range $key, $value := include "vltava.managedSettings" . | fromYaml }}
{{- if or (hasPrefix "ssl." $key) (hasPrefix "config.providers" $key) }}
{{ $key }}={{ $value }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.sasl.secretName }}
{{- $mechanisms := get (.Values.config | default dict) "sasl.enabled.mechanisms" | toString }}
sasl.mechanism=SCRAM-SHA-{{ contains "SCRAM-SHA-256" $mechanisms | ternary 256 512 }}
sasl.username=${directory:/etc/vltava/sasl:username}
sasl.password=${directory:/etc/vltava/sasl:password}
{{- /* By itself, the command line sends a SCRAM password to no registry without TLS. */}}
{{- if and (.Values.provisioning).enabled (not .Values.tls.secretName) }}
basic.auth.credentials.source=SASL_INHERIT
{{- end }}
{{- end }}
{{ end }}
