{{- if (.Values.provisioning).enabled }}
{{- $provisioning := .Values.provisioning }}
{{- $name := print (include "vltava.name" .) "-provisioning" }}
{{- $file := $provisioning.file }}
{{- if not $file }}
{{- fail "provisioning.enabled needs provisioning.file; see docs/operate/apply.md" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
data:
  cluster.yaml: {{ kindIs "string" $file | ternary $file (println (toYaml $file)) | toJson }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
  annotations:
    # Not after a rollback, which would apply an old file to today's data.
    helm.sh/hook: post-install,post-upgrade
    # After a scale-in has unregistered its brokers.
    helm.sh/hook-weight: "1"
    # The Job stays for its log, which has the plan.
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # Without --wait, Helm starts it while brokers are starting. The pauses between attempts add up to 150 seconds.
  backoffLimit: 4
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "vltava.jobPod" (list . "provisioning" $provisioning) | nindent 4 }}
      containers:
        - name: apply
          {{- include "vltava.container" . | nindent 10 }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {cpu: 500m, memory: 512Mi}
          args:
            - apply
            - -f
            - /etc/vltava/provisioning/cluster.yaml
            - --yes
            {{- if $provisioning.allowDestructive }}
            - --allow-destructive
            {{- end }}
            - --timeout=60
            {{- include "vltava.jobArguments" . | nindent 12 }}
          {{- with $provisioning.extraEnvVars }}
          env:
            {{- include "vltava.extraItems" (list $ .) | nindent 12 }}
          {{- end }}
          {{- include "vltava.envFrom" (list . $provisioning) | nindent 10 }}
          volumeMounts:
            - name: provisioning
              mountPath: /etc/vltava/provisioning
              readOnly: true
            {{- include "vltava.jobMounts" . | nindent 12 }}
            {{- include "vltava.extraItems" (list . $provisioning.extraVolumeMounts) | nindent 12 }}
      volumes:
        - name: provisioning
          configMap:
            name: {{ $name }}
        {{- include "vltava.jobVolumes" . | nindent 8 }}
        {{- include "vltava.extraItems" (list . $provisioning.extraVolumes) | nindent 8 }}
{{- end }}
