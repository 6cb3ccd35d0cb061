{{/* Both Jobs, for the Helm operations in `events`. `current` is the StatefulSet's size, if `lookup` has shown it. */}}
{{- define "vltava.scalingJobs" -}}
{{- $events := .events }}
{{- $current := .current }}
{{- with .root }}
{{- $name := include "vltava.name" . }}
{{- range $phase := list "pre" "post" }}
{{- $isDrain := eq $phase "pre" }}
{{- $hooks := list }}
{{- range $events }}
{{- $hooks = append $hooks (print $phase "-" .) }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $isDrain | ternary "drain" "unregister" }}
  labels:
    {{- include "vltava.labels" $.root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ join "," $hooks }}
    # The drain's Job stays, so that the next upgrade can tell whether it was for another size.
    helm.sh/hook-delete-policy: before-hook-creation{{ if not $isDrain }},hook-succeeded{{ end }}
    helm.sh/hook-output-log-policy: hook-failed{{ if not $isDrain }},hook-succeeded{{ end }}
    vltava/replicas: {{ int $.root.Values.replicas | quote }}
spec:
  backoffLimit: 0
  # An eviction is not a refusal.
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
  {{- if gt (len $events) 1 }}
  # `kubectl apply` treats a rendered hook as an ordinary Job, which it cannot update.
  ttlSecondsAfterFinished: 600
  {{- end }}
  template:
    {{- $command := $isDrain | ternary "before-scaling" "after-scaling" }}
    {{- include "vltava.scalingPod" (dict "root" $.root "command" $command "current" $current) | trim | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}

{{/* It needs nothing that the release creates, because Argo CD runs it before the first installation too. */}}
{{- define "vltava.scalingPod" -}}
{{- $command := .command }}
{{- $current := .current }}
{{- with .root }}
{{- $name := include "vltava.name" . }}
{{- $secrets := dict "tls" .Values.tls.secretName "sasl" .Values.sasl.secretName }}
{{- $servers := list }}
{{- range until (int .Values.voters) }}
{{- $servers = append $servers (printf "%s-%d.%s:9092" $name . (include "vltava.podDomain" $.root)) }}
{{- end }}
{{- /* With the brokers' labels, it would join their Services and their disruption budget. */}}
{{- $labels := dict "app.kubernetes.io/name" "vltava-scaling" "app.kubernetes.io/instance" .Release.Name }}
{{- $annotations := dict "vltava/client-properties" (include "vltava.clientProperties" .) }}
metadata:
  labels: {{ merge $labels ((.Values.scaling).podLabels | default dict) | toJson }}
  annotations: {{ merge $annotations ((.Values.scaling).podAnnotations | default dict) | toJson }}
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
  containers:
    - name: scaling
      {{- include "vltava.helperContainer" . | nindent 6 }}
      resources:
        requests: {cpu: 100m, memory: 64Mi}
        limits: {cpu: 500m, memory: 512Mi}
      args:
        - kubernetes
        - {{ $command }}
        - --stateful-set={{ $name }}
        - --replicas={{ int .Values.replicas }}
        - --bootstrap-server={{ join "," $servers }}
        - --command-config=/etc/vltava/client/client.properties
      env:
        - name: VLTAVA_CURRENT_REPLICAS
          {{- if $current }}
          value: {{ quote $current }}
          {{- else }}
          # Before an update, the ConfigMap is still that of the running release.
          valueFrom:
            configMapKeyRef:
              name: {{ $name }}
              key: replicas
              optional: true
          {{- end }}
      volumeMounts:
        - name: client
          mountPath: /etc/vltava/client
          readOnly: true
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          mountPath: /etc/vltava/{{ $volume }}
          readOnly: true
        {{- end }}
        {{- end }}
  volumes:
    - name: client
      downwardAPI:
        items:
          - path: client.properties
            fieldRef:
              fieldPath: metadata.annotations['vltava/client-properties']
    {{- range $volume, $secret := $secrets }}
    {{- if $secret }}
    - name: {{ $volume }}
      secret:
        secretName: {{ quote $secret }}
        defaultMode: 0440
        optional: true
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{/* The settings of a client that acts as the super user. They refer to the Secrets, and contain none. */}}
{{- define "vltava.clientProperties" -}}
security.protocol={{ include "vltava.protocol" . }}
{{- if .Values.tls.secretName }}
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
{{- end }}
{{ end }}
