{{- /* Helm renders templates in reverse order of their names, so this advice comes before any other template's error. */}}
{{- include "vltava.checkUnknown" . }}
