{{- define "ringlog.consolePod" }}
{{- $console := .Values.console }}
{{- $labels := include "ringlog.labels" (list . "console") }}
metadata:
  labels: {{- $labels | nindent 4 }}
spec:
  {{- include "ringlog.pod" . | nindent 2 }}
  containers:
    - name: console
      {{- include "ringlog.container" . | nindent 6 }}
      args:
        - console
        - --bootstrap={{ include "ringlog.domain" . }}:9092
        {{- if include "ringlog.tlsSecret" . }}
        - --tls-ca=/mnt/ca/ca.crt
        {{- end }}
        {{- if .Values.sasl.secret }}
        - --login
        {{- end }}
        {{- if $console.readOnly }}
        - --read-only
        {{- end }}
        {{- if $console.url }}
        - --listen=0.0.0.0:9680
        - --url={{ $console.url }}
        {{- end }}
        {{- if $console.tlsSecret }}
        - --cert=/mnt/tls/tls.crt
        - --key=/mnt/tls/tls.key
        {{- end }}
        {{- if $console.behindProxy }}
        - --behind-proxy
        {{- end }}
        {{- range $console.extraArgs }}
        - {{ quote . }}
        {{- end }}
      ports:
        - {name: console, containerPort: 9680}
      {{- if $console.url }}
      {{- $scheme := empty $console.tlsSecret | ternary "HTTP" "HTTPS" }}
      readinessProbe:
        httpGet: {port: console, path: /health, scheme: {{ $scheme }}}
      livenessProbe:
        httpGet: {port: console, path: /health, scheme: {{ $scheme }}}
        timeoutSeconds: 5
        failureThreshold: 6
      {{- end }}
      resources: {{ toJson $console.resources }}
      volumeMounts:
        {{- if include "ringlog.tlsSecret" . }}
        - {name: ca, mountPath: /mnt/ca}
        {{- end }}
        {{- if $console.tlsSecret }}
        - {name: tls, mountPath: /mnt/tls}
        {{- end }}
  volumes:
    {{- if include "ringlog.tlsSecret" . }}
    - {{ include "ringlog.caVolume" . }}
    {{- end }}
    {{- with $console.tlsSecret }}
    - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
{{- end }}

{{- $console := .Values.console }}
{{- $labels := include "ringlog.labels" (list . "console") }}
{{- if $console.enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-console
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Sessions are in the console's memory.
  replicas: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template: {{- include "ringlog.override" (list (include "ringlog.consolePod" .) $console.podTemplate) | nindent 4 }}
{{- if $console.url }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-console
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: console, port: 9680}
{{- end }}
{{- end }}
