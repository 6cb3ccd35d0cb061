{{- include "vltava.checkValues" . }}
{{- include "vltava.checkStorage" . }}
{{- include "vltava.checkUpgrade" . }}
{{- include "vltava.checkReadiness" . }}
{{- $name := include "vltava.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
  annotations:
    vltava/quorum: {{ include "vltava.quorum" . | quote }}
    vltava/pod-template: {{ include "vltava.pod" . | sha256sum | quote }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ int .Values.replicas }}
  # No broker becomes ready without a quorum, so the pods must start together.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without this, a pod that is deleted during an update may return with the old template.
    rollingUpdate:
      partition: 0
  selector:
    matchLabels:
      {{- include "vltava.selector" . | nindent 6 }}
  template:
    {{- include "vltava.pod" . | trim | nindent 4 }}
  {{- if include "vltava.createsClaims" . }}
  {{- /* A global class of "-" selects volumes without a class. */}}
  {{- $class := include "vltava.storageClass" . }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ empty .Values.storage.deleteClaims | ternary "Retain" "Delete" }}
    {{- /* A scale-in without the Jobs drains nothing, so the claims may hold the only replicas. */}}
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $class }}
        storageClassName: {{ trimPrefix "-" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
    {{- with .Values.storage.journalSize }}
    - metadata:
        name: journal
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.journalClassName | default $class }}
        storageClassName: {{ trimPrefix "-" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote . }}
    {{- end }}
  {{- end }}
