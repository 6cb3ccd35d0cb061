{{- $name := include "vltava.name" . }}
{{- $labels := include "vltava.labels" . | fromYaml }}
{{- $monitor := (.Values.metrics).serviceMonitor | default dict }}
{{- $rule := (.Values.metrics).prometheusRule | default dict }}
{{- $secret := include "vltava.metricsSecret" . }}
{{- if and $secret (not .Values.metrics.tokenSecretName) }}
{{- $token := lookup "v1" "Secret" .Release.Namespace $secret | dig "data" "token" (randAlphaNum 32 | b64enc) }}
{{- /* A ServiceMonitor can name only a Secret of its own namespace. */}}
{{- range list .Release.Namespace $monitor.namespace | compact | uniq }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ quote . }}
  labels: {{ toJson $labels }}
data:
  token: {{ quote $token }}
---
{{- end }}
{{- end }}
{{- if $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ $monitor.namespace | default .Release.Namespace | quote }}
  labels: {{ merge dict ($monitor.labels | default dict) $labels | toJson }}
spec:
  namespaceSelector:
    matchNames: [{{ quote .Release.Namespace }}]
  # The headless Service, which also has the brokers that are not ready.
  selector:
    matchLabels:
      {{- include "vltava.selector" . | nindent 6 }}
      vltava/metrics: "true"
  endpoints:
    - port: http
      {{- with $secret }}
      authorization:
        credentials: {name: {{ quote . }}, key: token}
      {{- end }}
      # The alerts and the dashboard expect this job.
      relabelings: {{ prepend ($monitor.relabelings | default list) (dict "action" "replace" "targetLabel" "job" "replacement" "vltava") | toJson }}
      {{- range $key, $value := pick $monitor "interval" "scrapeTimeout" "metricRelabelings" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
{{- end }}
{{- if $rule.enabled }}
{{- if not $monitor.enabled }}
{{- fail "metrics.prometheusRule.enabled needs metrics.serviceMonitor.enabled, whose labels the alerts select" }}
{{- end }}
{{- $groups := (.Files.Get "files/alerts.yml" | fromYaml).groups }}
{{- /* One Prometheus may scrape several clusters, so each series is limited to this one. */}}
{{- $scope := dict "namespace" .Release.Namespace "service" (print $name "-headless") }}
{{- $matchers := printf "namespace=%q,service=%q" $scope.namespace $scope.service }}
{{- range $groups }}
{{- range .rules }}
{{- $braced := regexReplaceAll `\b(up|vltava_\w+)([^\w{]|$)` .expr "${1}{}${2}" }}
{{- $_ := set . "expr" (regexReplaceAll `\b(up|vltava_\w+)\{` $braced (print "${1}{" $matchers ",") | replace ",}" "}") }}
{{- $_ := set . "labels" (merge dict $scope (.labels | default dict)) }}
{{- end }}
{{- end }}
{{- /* A pod that is pending or deleted is no target, so BrokerDown does not see it. */}}
{{- $fewer := printf "(count(up{%s}) or vector(0)) < %d" $matchers (int .Values.replicas) }}
{{- $missing := dict "alert" "BrokersMissing" "expr" $fewer "for" "5m" "labels" (merge (dict "severity" "warning") $scope) "annotations" (dict "summary" "only {{ $value }} brokers have a running pod") }}
{{- $none := dict "alert" "AllBrokersMissing" "expr" (printf "absent(up{%s})" $matchers) "for" "5m" "labels" (merge (dict "severity" "critical") $scope) "annotations" (dict "summary" "no broker has a running pod") }}
{{- $_ := set (last $groups) "rules" (concat (last $groups).rules (list $missing $none)) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $rule.namespace | default .Release.Namespace | quote }}
  labels: {{ merge dict ($rule.labels | default dict) $labels | toJson }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
