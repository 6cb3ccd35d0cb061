# A pod is ready when its replicas are in sync, so an eviction waits until the previous broker has caught up.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "vltava.name" . }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "vltava.selector" . | nindent 6 }}
