{{/* The pod template. Any change to it replaces every pod. */}}
{{- define "vltava.pod" -}}
{{- $name := include "vltava.name" . }}
{{- $host := print "$(POD_NAME)." (include "vltava.podDomain" .) }}
{{- $advertised := printf "INTERNAL://%s:9092,CONTROLLER://%s:9093" $host $host }}
{{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9644" }}
{{- $annotations = mergeOverwrite $annotations (.Values.podAnnotations | default dict) }}
{{- /* These annotations restart the pods when what they read from the ConfigMap changes. */}}
{{- $_ := set $annotations "vltava/settings" (include "vltava.properties" . | sha256sum) }}
{{- with .Values.external }}
{{- if and .enabled (eq .type "NodePort") }}
{{- $_ := set $annotations "vltava/node-port" (.nodePort | int | toString) }}
{{- $advertised = printf "%s,EXTERNAL://%s:${directory:/etc/vltava/config:$(POD_NAME).port}" $advertised (.host | default "$(HOST_IP)") }}
{{- else if and .enabled (include "vltava.loadBalancerHosts" $ | fromJsonArray) }}
{{- $_ := set $annotations "vltava/load-balancers" (include "vltava.loadBalancerHosts" $ | sha256sum) }}
{{- $advertised = printf "%s,EXTERNAL://${directory:/etc/vltava/config:$(POD_NAME).host}:9094" $advertised }}
{{- else if .enabled }}
{{- $advertised = printf "%s,EXTERNAL://$(POD_NAME).%s:9094" $advertised .domain }}
{{- end }}
{{- end }}
{{- $secrets := dict "tls" .Values.tls.secretName "sasl" .Values.sasl.secretName "tiered-storage" (.Values.tieredStorage).secretName }}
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
  {{- if (.Values.rack).fromNode }}
  initContainers:
    - name: rack
      {{- include "vltava.container" . | nindent 6 }}
      {{- with .Values.resources }}
      # Other resources than the broker's could change the pod's QoS class.
      resources: {{ toJson . }}
      {{- end }}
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
      volumeMounts:
        - name: rack
          mountPath: /etc/vltava/rack
        # Only this container has a token.
        - name: kubernetes
          mountPath: /etc/vltava/kubernetes
          readOnly: true
  {{- end }}
  containers:
    - name: broker
      {{- include "vltava.container" . | nindent 6 }}
      args: [serve, /etc/vltava/config/server.properties]
      ports:
        - name: kafka
          containerPort: 9092
        - name: controller
          containerPort: 9093
        {{- if .Values.external.enabled }}
        - name: external
          containerPort: 9094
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
          value: {{ quote $advertised }}
        # For commands in `kubectl exec`. The certificate need not name localhost.
        - name: VLTAVA_BOOTSTRAP_SERVER
          value: {{ $host }}:9092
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
    {{- end }}
    {{- end }}
    {{- include "vltava.extraItems" (list . .Values.extraVolumes) | nindent 4 }}
{{- end }}
