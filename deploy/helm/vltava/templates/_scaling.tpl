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
{{- include "vltava.jobPod" (list . "scaling" .Values.scaling) }}
  containers:
    - name: scaling
      {{- include "vltava.container" . | nindent 6 }}
      resources:
        requests: {cpu: 100m, memory: 64Mi}
        limits: {cpu: 500m, memory: 512Mi}
      args:
        - kubernetes
        - {{ $command }}
        - --stateful-set={{ $name }}
        - --replicas={{ int .Values.replicas }}
        {{- include "vltava.jobArguments" . | nindent 8 }}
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
        {{- include "vltava.jobMounts" . | nindent 8 }}
  volumes:
    {{- include "vltava.jobVolumes" . | nindent 4 }}
{{- end }}
{{- end }}
