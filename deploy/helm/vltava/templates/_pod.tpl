{{/* The pod template. Any change to it replaces every pod. checkReadiness takes any change to its text for one, even in a comment. */}}
{{- define "vltava.pod" -}}
{{- $name := include "vltava.name" . }}
{{- $host := print "$(POD_NAME)." (include "vltava.podDomain" .) }}
{{- $listeners := include "vltava.listeners" . | fromJsonArray }}
{{- $discovering := include "vltava.listenersThatAre" (list . "Discovering") | fromJsonArray }}
{{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9644" }}
{{- $annotations = mergeOverwrite $annotations (.Values.podAnnotations | default dict) }}
{{- /* These annotations restart the pods when what they read from the ConfigMap changes. */}}
{{- $_ := set $annotations "vltava/settings" (include "vltava.properties" . | sha256sum) }}
{{- range $listeners }}
{{- if .nodePorts }}
{{- $_ := set $annotations (print "vltava/node-port" .suffix) (.brokerNodePorts | default (int .nodePort) | toJson) }}
{{- end }}
{{- if .advertisedPorts }}
{{- $_ := set $annotations (print "vltava/advertised-ports" .suffix) (toJson .advertisedPorts) }}
{{- end }}
{{- if .hosts }}
{{- $_ := set $annotations (print "vltava/load-balancers" .suffix) (toJson .hosts | sha256sum) }}
{{- end }}
{{- end }}
{{- $secrets := dict "tls" .Values.tls.secretName "sasl" .Values.sasl.secretName "tiered-storage" (.Values.tieredStorage).secretName }}
{{- $_ := set $secrets "metrics" (include "vltava.metricsSecret" .) }}
{{- range $listeners }}
{{- $_ := set $secrets (print "tls-" .name) .tlsSecretName }}
{{- $_ := set $secrets (print "client-ca-" .name) .clientCaSecretName }}
{{- end }}
metadata:
  labels: {{ include "vltava.podLabels" (list . (include "vltava.selector" . | fromYaml) .Values.podLabels) }}
  annotations: {{ toJson $annotations }}
spec:
  {{- with include "vltava.serviceAccount" . }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  terminationGracePeriodSeconds: 120
  automountServiceAccountToken: false
  # A Service named kafka would otherwise add KAFKA_* variables, which are broker settings.
  enableServiceLinks: false
  {{- include "vltava.podPolicy" . | nindent 2 }}
  {{- if .Values.affinity }}
  affinity: {{ toJson .Values.affinity }}
  {{- else }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "vltava.selector" . | nindent 16 }}
  {{- end }}
  {{- if .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
  {{- else }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "vltava.selector" . | nindent 10 }}
  {{- end }}
  {{- if include "vltava.readsKubernetes" . }}
  initContainers:
  {{- end }}
    {{- if (.Values.rack).fromNode }}
    - name: rack
      {{- include "vltava.initContainer" . | nindent 6 }}
      args:
        - kubernetes
        - rack
        - --node=$(NODE_NAME)
        - --label={{ .Values.rack.nodeLabel | default "topology.kubernetes.io/zone" }}
        - --credentials=/etc/vltava/kubernetes
        - --file=/etc/vltava/rack/rack
      env:
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
      {{- include "vltava.initMounts" "rack" | nindent 6 }}
    {{- end }}
    {{- range $discovering }}
    - name: address-{{ .name }}
      {{- include "vltava.initContainer" $ | nindent 6 }}
      args:
        - kubernetes
        - load-balancer
        - --namespace={{ $.Release.Namespace }}
        - --service=$(POD_NAME)-{{ .name }}
        - --credentials=/etc/vltava/kubernetes
        - --file=/etc/vltava/addresses/{{ .name }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
      {{- include "vltava.initMounts" "addresses" | nindent 6 }}
    {{- end }}
  containers:
    - name: broker
      {{- include "vltava.container" . | nindent 6 }}
      args: [serve, /etc/vltava/config/server.properties]
      ports:
        {{- range include "vltava.listenersThatAre" (list . "Internal") | fromJsonArray }}
        - name: {{ toYaml .portName }}
          containerPort: {{ int .port }}
        {{- end }}
        - name: controller
          containerPort: {{ include "vltava.controllerPort" . }}
        {{- range include "vltava.listenersThatAre" (list . "Exposed") | fromJsonArray }}
        - name: {{ toYaml .portName }}
          containerPort: {{ int .port }}
        {{- end }}
        - name: http
          containerPort: 9644
        {{- if (.Values.schemaRegistry).enabled }}
        - name: schema-registry
          containerPort: 8081
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: HOST_IP
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        - name: KAFKA_NODE_ID
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
        - name: KAFKA_ADVERTISED_LISTENERS
          value: {{ include "vltava.advertisedListeners" . | quote }}
        # For commands in `kubectl exec`. The certificate need not name localhost.
        - name: VLTAVA_BOOTSTRAP_SERVER
          value: {{ $host }}:{{ int (include "vltava.ownListener" . | fromJson).port }}
        {{- if $secrets.metrics }}
        - name: VLTAVA_METRICS_TOKEN_FILE
          value: /etc/vltava/metrics/token
        {{- end }}
        {{- include "vltava.extraItems" (list . .Values.extraEnvVars) | nindent 8 }}
      {{- include "vltava.envFrom" (list . .Values) | nindent 6 }}
      # /livez answers during log recovery, so no probe restarts a broker for that.
      startupProbe:
        httpGet:
          path: /livez
          port: http
        periodSeconds: 1
        failureThreshold: 60
      livenessProbe:
        httpGet:
          path: /livez
          port: http
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet:
          path: /readyz
          port: http
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 2
        {{- if include "vltava.isEphemeral" . }}
        # A new pod is empty, and may be ready just before it votes again. Parallel updates and evictions ignore minReadySeconds.
        successThreshold: 6
        {{- end }}
      {{- with .Values.resources }}
      resources: {{ toJson . }}
      {{- end }}
      volumeMounts:
        - name: data
          mountPath: /var/lib/vltava
        {{- if .Values.storage.journalSize }}
        - name: journal
          mountPath: /var/lib/vltava-journal
        {{- end }}
        - name: config
          mountPath: /etc/vltava/config
          readOnly: true
        {{- if (.Values.rack).fromNode }}
        - name: rack
          mountPath: /etc/vltava/rack
          readOnly: true
        {{- end }}
        {{- if $discovering }}
        - name: addresses
          mountPath: /etc/vltava/addresses
          readOnly: true
        {{- end }}
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          mountPath: /etc/vltava/{{ $volume }}
          readOnly: true
        {{- end }}
        {{- end }}
        {{- include "vltava.extraItems" (list . .Values.extraVolumeMounts) | nindent 8 }}
  volumes:
    {{- if (.Values.persistence).existingClaim }}
    - name: data
      persistentVolumeClaim:
        claimName: {{ tpl .Values.persistence.existingClaim . | quote }}
    {{- else if include "vltava.isEphemeral" . }}
    - name: data
      emptyDir: {}
    {{- end }}
    - name: config
      configMap:
        name: {{ $name }}
    {{- if (.Values.rack).fromNode }}
    - name: rack
      emptyDir: {}
    {{- end }}
    {{- if $discovering }}
    - name: addresses
      emptyDir: {}
    {{- end }}
    {{- if include "vltava.readsKubernetes" . }}
    - name: kubernetes
      projected:
        sources:
          - serviceAccountToken:
              path: token
              expirationSeconds: 600
          - configMap:
              name: kube-root-ca.crt
    {{- end }}
    {{- range $volume, $secret := $secrets }}
    {{- if $secret }}
    - name: {{ $volume }}
      secret:
        secretName: {{ quote $secret }}
        defaultMode: 0440
        {{- if hasPrefix "client-ca-" $volume }}
        # The Secret may also hold the authority's key.
        items:
          - key: ca.crt
            path: ca.crt
        {{- end }}
    {{- end }}
    {{- end }}
    {{- include "vltava.extraItems" (list . .Values.extraVolumes) | nindent 4 }}
{{- end }}

{{/* What init containers share. */}}
{{- define "vltava.initContainer" -}}
{{- include "vltava.container" . }}
{{- with .Values.resources }}
# Other resources than the broker's could change the pod's QoS class.
resources: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes the volume to which an init container writes what it reads from the Kubernetes API. */}}
{{- define "vltava.initMounts" -}}
volumeMounts:
  - name: {{ . }}
    mountPath: /etc/vltava/{{ . }}
  # Only this container has a token.
  - name: kubernetes
    mountPath: /etc/vltava/kubernetes
    readOnly: true
{{- end }}
