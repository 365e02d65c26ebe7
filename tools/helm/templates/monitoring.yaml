{{- $labels := merge (include "ringlog.brokerLabels" . | fromYaml) .Values.monitoring.labels | toYaml }}
{{- $tokenSecret := include "ringlog.tokenSecret" . }}
{{- if and $tokenSecret (not .Values.monitoring.tokenSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $tokenSecret }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
data:
  # An upgrade keeps the token.
  token: {{ lookup "v1" "Secret" .Release.Namespace $tokenSecret | dig "data" "token" (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ringlog.brokerLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      {{- with $tokenSecret }}
      authorization:
        credentials: {name: {{ quote . }}, key: token}
      {{- end }}
      # The alert rules expect one job for each cluster, whose name starts with "ringlog".
      relabelings:
        - {action: replace, targetLabel: job, replacement: ringlog/{{ .Release.Namespace }}/{{ .Release.Name }}}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
spec: {{- .Values.monitoring.rules | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-dashboard
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  ringlog.json: {{ toJson .Values.monitoring.dashboard }}
{{- end }}
