{{/* `helm upgrade --reuse-values` ignores new defaults, so the templates must work without the values that 0.4.0 lacks. */}}

{{/* The DNS name of all brokers. Each pod has a name below it. */}}
{{- define "ringlog.domain" -}}
{{ .Release.Name }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Takes a list of the root context and a component. */}}
{{- define "ringlog.labels" -}}
app.kubernetes.io/name: ringlog
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "ringlog.brokerLabels" -}}
{{ include "ringlog.labels" (list . "broker") }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "ringlog.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* The fields that all containers share. It ends inside securityContext. */}}
{{- define "ringlog.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* Takes a list of the root context and names in scripts/, which it joins into one script. Arguments can follow. */}}
{{- define "ringlog.command" -}}
- bash
- -c
- |
  {{- range rest . }}{{ (first $).Files.Get (print "scripts/" .) | trim | nindent 2 }}{{ end }}
- {{ last . }}
{{- end }}

{{/* The variables of scripts/login. Takes a list of the root context and the user. */}}
{{- define "ringlog.loginEnv" }}
{{- if include "ringlog.tlsSecret" (first .) }}
- {name: CLIENT_CA, value: /mnt/ca/ca.crt}
{{- end }}
{{- if (first .).Values.sasl.secret }}
- {name: CLIENT_USER, value: {{ quote (last .) }}}
{{- end }}
{{- end }}

{{/* The Secret of the listeners' certificate. It is empty without TLS. */}}
{{- define "ringlog.tlsSecret" -}}
{{ if .Values.tls.secret }}{{ .Values.tls.secret }}{{ else if (.Values.tls.certManager).enabled }}{{ .Release.Name }}-server-tls{{ end }}
{{- end }}

{{/* The Secret of the HTTP port's token. It is empty unless the values name one or enforce ACLs. */}}
{{- define "ringlog.tokenSecret" -}}
{{- $config := .Values.config | default dict }}
{{- $enforces := or .Values.sasl.secret (eq (get $config "ringlog.acl.mode" | toString) "enforce") (get $config "authorizer.class.name") -}}
{{ if .Values.monitoring.tokenSecret }}{{ .Values.monitoring.tokenSecret }}{{ else if $enforces }}{{ .Release.Name }}-http-token{{ end }}
{{- end }}

{{- define "ringlog.hasPeerTls" -}}
{{ if or .Values.tls.peerSecret (.Values.tls.certManager).enabled }}true{{ end }}
{{- end }}

{{- define "ringlog.issuesRegistryCertificate" -}}
{{ if and (.Values.tls.certManager).enabled (not .Values.registry.tlsSecret) (not .Values.registry.behindProxy) }}true{{ end }}
{{- end }}

{{/* It is empty if the brokers advertise the addresses of their nodes. */}}
{{- define "ringlog.outsideHost" -}}
{{ .Values.outside.host | default (eq .Values.outside.type "PortForward" | ternary "localhost" "") }}
{{- end }}

{{/* The files of scripts/api. */}}
{{- define "ringlog.apiVolume" -}}
{name: api, projected: {sources: [{serviceAccountToken: {path: token}}, {configMap: {name: kube-root-ca.crt}}]}}
{{- end }}

{{/* The listeners' CA, without the brokers' key. */}}
{{- define "ringlog.caVolume" -}}
{name: ca, secret: {secretName: {{ include "ringlog.tlsSecret" . | quote }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}

{{/* The names of a broker's volumes, with spaces between them. */}}
{{- define "ringlog.volumes" -}}
data{{ range untilStep 1 (int .Values.storage.volumes) 1 }} data{{ . }}{{ end }}
{{- end }}

{{- define "ringlog.protocol" -}}
{{ if .Values.sasl.secret }}SASL_{{ end }}{{ if include "ringlog.tlsSecret" . }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* Independent of the replicas beyond the voters, so that scaling restarts no pod. */}}
{{- define "ringlog.properties" -}}
{{- $domain := include "ringlog.domain" . }}
{{- $protocol := include "ringlog.protocol" . -}}
log.dirs={{ range $i, $name := splitList " " (include "ringlog.volumes" .) }}{{ if $i }},{{ end }}/mnt/{{ $name }}/data{{ end }}
listeners=INSIDE://0.0.0.0:9092,OUTSIDE://{{ eq .Values.outside.type "PortForward" | ternary "127.0.0.1" "0.0.0.0" }}:9094
listener.security.protocol.map=INSIDE:{{ $protocol }},OUTSIDE:{{ $protocol }}
ringlog.shards={{ .Values.shards }}
ringlog.http=0.0.0.0:9640
ringlog.peer.listen=0.0.0.0:7000
ringlog.voters={{ range until (int (min .Values.voters .Values.replicas)) }}{{ if . }},{{ end }}{{ . }}@{{ $.Release.Name }}-{{ . }}.{{ $domain }}:7000{{ end }}
{{- /* A lone voter with this setting waits for another broker. */}}
{{- if gt (int .Values.replicas) 1 }}
ringlog.join={{ $domain }}:7000
{{- end }}
{{- if include "ringlog.tlsSecret" . }}
ringlog.tls.cert.file=/mnt/tls/tls.crt
ringlog.tls.key.file=/mnt/tls/tls.key
{{- end }}
{{- if include "ringlog.hasPeerTls" . }}
ringlog.peer.tls=require
ringlog.peer.tls.ca.file=/mnt/peer-tls/ca.crt
{{- end }}
{{- if .Values.sasl.secret }}
ringlog.bootstrap.user.file=/mnt/sasl/users
ringlog.acl.mode=enforce
super.users=User:{{ .Values.sasl.admin }}
{{- end }}
{{- range $key, $value := .Values.config }}
{{- /* toJson prints large numbers without an exponent. */}}
{{ $key }}={{ kindIs "string" $value | ternary $value (toJson $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}
