{{/* Refuses the values that the chart does not have, all at once, with the advice of files/advice.yaml. */}}
{{- define "vltava.checkUnknown" -}}
{{- $table := .Files.Get "files/advice.yaml" | fromYaml }}
{{- $unknown := list }}
{{- range $section, $known := $table.known }}
{{- $values := merge dict $.Values }}
{{- range compact (splitList "." $section) }}
{{- $values = get $values . | default dict }}
{{- end }}
{{- range $key, $value := $values }}
{{- if not (has $key $known) }}
{{- $path := print $section "." $key | trimPrefix "." }}
{{- if and (has $path (list "controller" "broker")) (kindIs "map" $value) }}
{{- range $field, $_ := $value }}
{{- $unknown = append $unknown (print $path "." $field) }}
{{- end }}
{{- else }}
{{- $unknown = append $unknown $path }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- $lines := list }}
{{- range $path := sortAlpha $unknown }}
{{- $plain := regexReplaceAll `^(controller|broker)\.` $path "" }}
{{- $advice := has $plain (get $table.known "") | ternary (printf "use %s, at the top level" $plain) "" }}
{{- range reverse $table.advice }}
{{- if regexMatch (printf "^(%s)$" .values) $plain }}
{{- $advice = .instead }}
{{- end }}
{{- end }}
{{- $lines = append $lines (printf "%s: %s" $path ($advice | default "`helm show values` lists the values")) }}
{{- end }}
{{- $listeners := .Values.listeners }}
{{- if and $listeners (not (and (kindIs "slice" $listeners) (kindIs "map" (first $listeners)))) }}
{{- $lines = append $lines "listeners: write it as a list, with the name, port, tls and authentication of each listener for clients" }}
{{- end }}
{{- if kindIs "string" .Values.config }}
{{- $lines = append $lines "config: write it as a map of broker settings" }}
{{- end }}
{{- if regexMatch `bitnami\w*/kafka$` .Values.image.repository }}
{{- $lines = append $lines "image.repository: name Vltava's image, also in image.registry and image.tag" }}
{{- end }}
{{- if $lines }}
{{- fail (printf "these values are not allowed; docs/operate/bitnami-chart.md translates those of Bitnami's chart\n  %s" (join "\n  " $lines)) }}
{{- end }}
{{- end }}
