{{/* Takes a list of a pod template as YAML and the user's overrides. */}}
{{- define "ringlog.override" -}}
{{- $template := first . | fromYaml }}
{{- with $template.Error }}{{ fail (printf "the values give an invalid pod template: %s" .) }}{{ end }}
{{- include "ringlog.merge" (list $template (last . | default dict | deepCopy)) }}
{{- toYaml $template }}
{{- end }}

{{/*
Merges the second map of a list into the first. A null removes a key. List items that have a mountPath or else a name
are merged with the item that has the same one, or appended. Other lists are replaced.
*/}}
{{- define "ringlog.merge" -}}
{{- $base := first . }}
{{- range $key, $new := last . }}
  {{- $old := get $base $key }}
  {{- if kindIs "invalid" $new }}
    {{- $_ := unset $base $key }}
  {{- else if and (kindIs "map" $old) (kindIs "map" $new) }}
    {{- include "ringlog.merge" (list $old $new) }}
  {{- else if and (kindIs "slice" $old) (kindIs "slice" $new) $new (include "ringlog.itemKey" (first $new)) }}
    {{- range $item := $new }}
      {{- $same := dict }}
      {{- range $old }}
        {{- if eq (include "ringlog.itemKey" .) (include "ringlog.itemKey" $item) }}{{ $same = . }}{{ end }}
      {{- end }}
      {{- if $same }}{{ include "ringlog.merge" (list $same $item) }}{{ else }}{{ $old = append $old $item }}{{ end }}
    {{- end }}
    {{- $_ := set $base $key $old }}
  {{- else }}
    {{- $_ := set $base $key $new }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "ringlog.itemKey" -}}
{{ if kindIs "map" . }}{{ .mountPath | default .name | default "" }}{{ end }}
{{- end }}
