{{- /* Refuses combinations of values that cannot work. values.schema.json checks each value by itself. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" .Release.Name) }}
  {{- fail "the release's name is part of DNS labels: start it with a letter, and use no dots and at most 45 characters" }}
{{- end }}
{{- with .Values }}
{{- if and (eq .outside.type "LoadBalancer") (not (contains "{id}" .outside.host)) }}
  {{- fail "each broker needs its own address: set outside.host to a name such as kafka-{id}.example.com" }}
{{- end }}
{{- if not (or (eq .outside.type "PortForward") (and (include "ringlog.tlsSecret" $) .sasl.secret) .outside.allowInsecure) }}
  {{- fail "the outside listener is not secured: set sasl.secret and either tls.secret or tls.certManager.enabled, or set outside.allowInsecure=true" }}
{{- end }}
{{- if and .sasl.secret (not (include "ringlog.hasPeerTls" $)) }}
  {{- fail "a plaintext peer port would bypass the login: set tls.peerSecret or tls.certManager.enabled" }}
{{- end }}
{{- if and .console.url (not .sasl.secret) }}
  {{- fail "a console with a URL needs logins: set sasl.secret" }}
{{- end }}
{{- if and .console.url (ne (empty .console.tlsSecret) .console.behindProxy) }}
  {{- fail "a console with a URL needs HTTPS: set either console.tlsSecret or console.behindProxy=true" }}
{{- end }}
{{- if and (.registry).enabled .sasl.secret (not (or .registry.tlsSecret .registry.behindProxy (.tls.certManager).enabled)) }}
  {{- fail "the registry's logins need HTTPS: set registry.tlsSecret, tls.certManager.enabled or registry.behindProxy" }}
{{- end }}
{{- if and (.declared).file (.declared).configMap }}
  {{- fail "set either declared.file or declared.configMap" }}
{{- end }}
{{- /* Argo CD runs the hook for a rollback too, with a file that lacks the newer topics. */}}
{{- if regexMatch `--prune(=|\s+)(\S*,)?topics(,|\s|$)` (join " " (.declared).extraArgs) }}
  {{- fail "a rollback would delete the newer topics: remove `topics` from --prune in declared.extraArgs, and list the topics to delete under `deleted_topics` in the file" }}
{{- end }}
{{- with .tls.certManager }}{{ if .enabled }}
  {{- if and .peerIssuerRef (deepEqual .peerIssuerRef .issuerRef) }}
    {{- fail "the peers' CA must sign nothing else: set tls.certManager.peerIssuerRef to another issuer, or leave it empty" }}
  {{- end }}
  {{- if not (or $.Values.tls.secret (include "ringlog.outsideHost" $) .extraHosts) }}
    {{- fail "the certificate must name the advertised hosts: set outside.host, or list the nodes' addresses in tls.certManager.extraHosts" }}
  {{- end }}
{{- end }}{{ end }}
{{- range $key, $value := .config }}
  {{- if or (kindIs "map" $value) (kindIs "slice" $value) }}
    {{- fail (printf "config.%s must be a string, number or boolean; with --set, escape dots: 'config.num\\.partitions=6'" $key) }}
  {{- end }}
{{- end }}
{{- end }}
{{- $paused := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "metadata" "annotations" "ringlog/paused-update-strategy" "" }}
{{- if and $paused (eq ((.Values.upgradeCheck).enabled | toString) "false") }}
  {{- fail "the rolling update is paused, and only upgradeCheck resumes it: keep that enabled, or see `Drains and upgrades` in the manual" }}
{{- end }}
