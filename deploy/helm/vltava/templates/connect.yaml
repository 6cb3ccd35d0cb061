{{- if (.Values.connect).enabled }}
{{- include "vltava.connect.checkValues" . }}
{{- $name := print (include "vltava.name" .) "-connect" }}
{{- $connect := .Values.connect }}
{{- $labels := merge (include "vltava.connect.selector" . | fromYaml) (include "vltava.labels" . | fromYaml) }}
{{- $properties := include "vltava.connect.properties" . }}
{{- $secrets := dict "connect" $connect.secretName "users" $connect.usersSecretName "sasl" $connect.saslSecretName "tls" .Values.tls.secretName }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
data:
  worker.properties: {{ toJson $properties }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    {{- include "vltava.connect.selector" . | nindent 4 }}
  ports:
    - name: rest
      port: 8083
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  replicas: {{ dig "replicas" 2 $connect | int }}
  selector:
    matchLabels:
      {{- include "vltava.connect.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{ include "vltava.podLabels" (list . (include "vltava.connect.selector" . | fromYaml) $connect.podLabels) }}
      # The checksum replaces the pods when their settings change.
      annotations: {{ merge (dict "vltava/settings" (sha256sum $properties)) ($connect.podAnnotations | default dict) | toJson }}
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "vltava.podPolicy" . | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "vltava.connect.selector" . | nindent 14 }}
      containers:
        - name: worker
          {{- include "vltava.container" . | nindent 10 }}
          args: [connect-distributed, /etc/vltava/config/worker.properties]
          ports:
            - name: rest
              containerPort: 8083
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
          readinessProbe:
            httpGet:
              path: /health
              port: rest
            periodSeconds: 5
            timeoutSeconds: 3
          {{- with $connect.resources }}
          resources: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - name: config
              mountPath: /etc/vltava/config
              readOnly: true
            {{- range $volume, $secret := $secrets }}
            {{- if $secret }}
            - name: {{ $volume }}
              mountPath: /etc/vltava/{{ $volume }}
              readOnly: true
            {{- end }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 0440
            {{- if eq $volume "tls" }}
            # The brokers' key would admit a worker as a node.
            items:
              - key: ca.crt
                path: ca.crt
            {{- end }}
        {{- end }}
        {{- end }}
{{- end }}
