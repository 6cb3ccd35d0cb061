{{- if and (include "vltava.readsKubernetes" .) (not .Values.serviceAccountName) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "vltava.serviceAccount" . }}
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
{{- if and (.Values.rack).fromNode (ne (toString .Values.rack.createRole) "false") }}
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
{{- $name := include "vltava.name" . }}
{{- $services := list }}
{{- range $listener := include "vltava.listenersThatAre" (list . "Discovering") | fromJsonArray }}
{{- range until (int $.Values.replicas) }}
{{- $services = append $services (printf "%s-%d-%s" $name . $listener.name) }}
{{- end }}
{{- end }}
{{- if $services }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-load-balancers
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [services]
    resourceNames: {{ toJson $services }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-load-balancers
  labels:
    {{- include "vltava.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-load-balancers
subjects:
  - kind: ServiceAccount
    name: {{ include "vltava.serviceAccount" . | quote }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}
