{{- if (.Values.rack).fromNode }}
{{- if not .Values.serviceAccountName }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "vltava.serviceAccount" . }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
{{- if ne (toString .Values.rack.createRole) "false" }}
{{- $role := printf "vltava-rack:%s:%s" .Release.Namespace (include "vltava.instance" .) }}
---
# RBAC cannot limit this to the pod's own node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $role }}
subjects:
  - kind: ServiceAccount
    name: {{ include "vltava.serviceAccount" . | quote }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}
{{- end }}
