{{- $labels := merge (include "ringlog.brokerLabels" . | fromYaml) .Values.monitoring.labels | toYaml }}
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
