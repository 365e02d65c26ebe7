{{- /* Refuses values that cannot work. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" .Release.Name) }}
  {{- fail "the release's name is part of DNS labels: start it with a letter, and use no dots and at most 45 characters" }}
{{- end }}
{{- with .Values }}
{{- if lt (min .replicas .voters .shards .storage.volumes) 1 }}
  {{- fail "replicas, voters, shards and storage.volumes must be at least 1" }}
{{- end }}
{{- if not (has .outside.type (list "PortForward" "LoadBalancer" "NodePort")) }}
  {{- fail "outside.type must be PortForward, LoadBalancer or NodePort" }}
{{- end }}
{{- if and (eq .outside.type "LoadBalancer") (not (contains "{id}" .outside.host)) }}
  {{- fail "each broker needs its own address: set outside.host to a name such as kafka-{id}.example.com" }}
{{- end }}
{{- if not (or (eq .outside.type "PortForward") (and .tls.secret .sasl.secret) .outside.allowInsecure) }}
  {{- fail "the outside listener is not secured: set tls.secret and sasl.secret, or outside.allowInsecure=true" }}
{{- end }}
{{- if and .sasl.secret (not .tls.peerSecret) }}
  {{- fail "a plaintext peer port would bypass the login: set tls.peerSecret" }}
{{- end }}
{{- if and .console.url (not .sasl.secret) }}
  {{- fail "a console with a URL needs logins: set sasl.secret" }}
{{- end }}
{{- if and .console.url (ne (empty .console.tlsSecret) .console.behindProxy) }}
  {{- fail "a console with a URL needs HTTPS: set either console.tlsSecret or console.behindProxy=true" }}
{{- end }}
{{- range $key, $value := .config }}
  {{- if or (kindIs "map" $value) (kindIs "slice" $value) }}
    {{- fail (printf "config.%s must be a string, number or boolean; with --set, escape dots: 'config.num\\.partitions=6'" $key) }}
  {{- end }}
{{- end }}
{{- end }}
