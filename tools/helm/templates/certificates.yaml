{{- /* cert-manager issues the certificates whose Secrets the values do not name. */}}
{{- $manager := .Values.tls.certManager | default dict }}
{{- $name := .Release.Name }}
{{- $key := dict "algorithm" "ECDSA" "size" 256 "encoding" "PKCS8" "rotationPolicy" "Always" }}
{{- $usages := list "digital signature" "server auth" }}
{{- $issuers := dict }}
{{- $certificates := dict }}
{{- $refs := dict "client" $manager.issuerRef "peer" $manager.peerIssuerRef }}
{{- $registry := and (.Values.registry).enabled (include "ringlog.issuesRegistryCertificate" .) }}
{{- $needs := dict "client" (or (not .Values.tls.secret) $registry) "peer" (not .Values.tls.peerSecret) }}
{{- if $manager.enabled }}

{{- /* The peers have a CA of their own, because each certificate from it can admit a broker to the cluster. */}}
{{- range $role, $isNeeded := $needs }}{{ if and $isNeeded (not (get $refs $role)) }}
  {{- $ca := printf "%s-%s-ca" $name $role }}
  {{- $root := printf "%s-self-signed" $name }}
  {{- $_ := set $issuers $root (dict "selfSigned" dict) }}
  {{- $_ := set $issuers $ca (dict "ca" (dict "secretName" $ca)) }}
  {{- /* With a new key, the renewed CA would not vouch for the certificates that are in use. */}}
  {{- $_ := set $certificates $ca (dict "isCA" true "commonName" $ca "duration" "87600h" "issuerRef" (dict "name" $root)
    "privateKey" (merge (dict "rotationPolicy" "Never") $key)) }}
  {{- $_ := set $refs $role (dict "name" $ca) }}
{{- end }}{{ end }}

{{- if not .Values.tls.peerSecret }}{{ range until (int .Values.replicas) }}
  {{- $_ := set $certificates (printf "%s-%d-peer-tls" $name .) (dict "commonName" (printf "%s-%d" $name .)
    "uris" (list (printf "urn:ringlog:node:%d" .)) "usages" (append $usages "client auth") "issuerRef" $refs.peer "privateKey" $key) }}
{{- end }}{{ end }}

{{- $servers := dict }}
{{- if not .Values.tls.secret }}
  {{- $hosts := list (printf "*.%s" (include "ringlog.domain" .)) }}
  {{- $host := include "ringlog.outsideHost" . }}
  {{- if $host }}{{ range until (int .Values.replicas) }}{{ $hosts = append $hosts (replace "{id}" (toString .) $host) }}{{ end }}{{ end }}
  {{- $_ := set $servers (include "ringlog.tlsSecret" .) (list (printf "%s-peers" $name) $hosts) }}
{{- end }}
{{- if $registry }}
  {{- $_ := set $servers (printf "%s-registry-tls" $name) (list (printf "%s-registry" $name) list) }}
{{- end }}
{{- range $secret, $server := $servers }}
  {{- $service := first $server }}
  {{- $qualified := printf "%s.%s" $service $.Release.Namespace }}
  {{- $hosts := list $service $qualified (printf "%s.svc" $qualified) (printf "%s.svc.cluster.local" $qualified) }}
  {{- $spec := dict "commonName" $service "usages" $usages "issuerRef" $refs.client "privateKey" $key }}
  {{- range concat $hosts (last $server) ($manager.extraHosts | default list) | uniq }}
    {{- $field := regexMatch "^[0-9.]+$|:" . | ternary "ipAddresses" "dnsNames" }}
    {{- $_ := set $spec $field (append (get $spec $field | default list) .) }}
  {{- end }}
  {{- $_ := set $certificates $secret $spec }}
{{- end }}

{{- range $kind, $specs := dict "Issuer" $issuers "Certificate" $certificates }}{{ range $name, $spec := $specs }}
---
apiVersion: cert-manager.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" $ | nindent 4 }}
spec: {{- toYaml $spec | nindent 2 }}
  {{- if eq $kind "Certificate" }}
  secretName: {{ $name }}
  {{- end }}
{{- end }}{{ end }}
{{- end }}
