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
{{- $own := include "vltava.ownListener" . | fromJson }}
{{- range until (int .Values.voters) }}
{{- $servers = append $servers (printf "%s-%d.%s:%d" (include "vltava.name" $) . (include "vltava.podDomain" $) (int $own.port)) }}
{{- end -}}
- --bootstrap-server={{ join "," $servers }}
- --command-config=/etc/vltava/client/client.properties
{{- end }}

{{/* The Secrets by the names of their volumes, as JSON. One that the Jobs do not need is empty. */}}
{{- define "vltava.jobSecrets" -}}
{{- $own := include "vltava.ownListener" . | fromJson }}
{{- dict "tls" (and $own.tls .Values.tls.secretName) "sasl" (and (eq $own.authentication "sasl") .Values.sasl.secretName) | toJson }}
{{- end }}

{{- define "vltava.jobMounts" -}}
- name: client
  mountPath: /etc/vltava/client
  readOnly: true
{{- range $volume, $secret := include "vltava.jobSecrets" . | fromJson }}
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
{{- range $volume, $secret := include "vltava.jobSecrets" . | fromJson }}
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
{{- $own := include "vltava.ownListener" . | fromJson -}}
security.protocol={{ $own.protocol }}
{{- if ne $own.protocol "PLAINTEXT" }}
{{- range $key, $value := include "vltava.managedSettings" . | fromYaml }}
{{- if or (and $own.tls (hasPrefix "ssl." $key)) (hasPrefix "config.providers" $key) }}
{{ $key }}={{ $value }}
{{- end }}
{{- end }}
{{- end }}
{{- if eq $own.authentication "sasl" }}
{{- $mechanisms := get (.Values.config | default dict) "sasl.enabled.mechanisms" | toString }}
sasl.mechanism=SCRAM-SHA-{{ and (not $own.saslMechanisms) (contains "SCRAM-SHA-256" $mechanisms) | ternary 256 512 }}
sasl.username=${directory:/etc/vltava/sasl:username}
sasl.password=${directory:/etc/vltava/sasl:password}
{{- /* By itself, the command line sends a SCRAM password to no registry without TLS. */}}
{{- if and (.Values.provisioning).enabled (not $own.tls) }}
basic.auth.credentials.source=SASL_INHERIT
{{- end }}
{{- end }}
{{ end }}
