{{- define "ringlog.registryPod" }}
{{- $registry := .Values.registry }}
{{- $labels := include "ringlog.labels" (list . "registry") }}
{{- $tlsSecret := include "ringlog.issuesRegistryCertificate" . | empty | ternary $registry.tlsSecret (printf "%s-registry-tls" .Release.Name) }}
{{- $health := dict "port" "registry" "path" "/health" "scheme" (empty $tlsSecret | ternary "HTTP" "HTTPS") | toJson }}
metadata:
  labels: {{- $labels | nindent 4 }}
spec:
  {{- include "ringlog.pod" . | nindent 2 }}
  topologySpreadConstraints:
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- $labels | nindent 10 }}
  containers:
    - name: registry
      {{- include "ringlog.container" . | nindent 6 }}
      command: {{- include "ringlog.command" (list . "login" "registry") | nindent 8 }}
        - --bootstrap={{ include "ringlog.domain" . }}:9092
        - --listen=0.0.0.0:8081
        - {{ empty .Values.sasl.secret | ternary "--allow-anonymous" "--login" }}
        {{- if $tlsSecret }}
        - --cert=/mnt/tls/tls.crt
        - --key=/mnt/tls/tls.key
        {{- end }}
        {{- if $registry.behindProxy }}
        - --behind-proxy
        {{- end }}
        {{- range $registry.extraArgs }}
        - {{ quote . }}
        {{- end }}
      env: {{- include "ringlog.loginEnv" (list . ($registry.user | default .Values.sasl.admin)) | indent 8 }}
      ports:
        - {name: registry, containerPort: 8081}
      # The registry responds once it has loaded the schemas.
      startupProbe:
        httpGet: {{ $health }}
        periodSeconds: 2
        failureThreshold: 300
      readinessProbe:
        httpGet: {{ $health }}
      livenessProbe:
        httpGet: {{ $health }}
        timeoutSeconds: 5
        failureThreshold: 6
      resources: {{ $registry.resources | default (dict "requests" (dict "cpu" "100m" "memory" "128Mi")) | toJson }}
      volumeMounts:
        {{- if include "ringlog.tlsSecret" . }}
        - {name: ca, mountPath: /mnt/ca}
        {{- end }}
        {{- if .Values.sasl.secret }}
        - {name: sasl, mountPath: /mnt/sasl}
        {{- end }}
        {{- if $tlsSecret }}
        - {name: tls, mountPath: /mnt/tls}
        {{- end }}
  volumes:
    {{- if include "ringlog.tlsSecret" . }}
    - {{ include "ringlog.caVolume" . }}
    {{- end }}
    {{- with .Values.sasl.secret }}
    - {name: sasl, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
    {{- with $tlsSecret }}
    - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
{{- end }}

{{- $labels := include "ringlog.labels" (list . "registry") }}
{{- if (.Values.registry).enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-registry
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ .Values.registry.replicas | default 2 }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template: {{- include "ringlog.override" (list (include "ringlog.registryPod" .) .Values.registry.podTemplate) | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-registry
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: registry, port: 8081}
{{- if .Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-registry
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- $labels | nindent 6 }}
{{- end }}
{{- end }}
