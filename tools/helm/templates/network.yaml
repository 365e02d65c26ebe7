{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $namespace := list (dict "podSelector" dict) }}
{{- $clients := $policy.clients | default $namespace }}
{{- $brokers := dict "podSelector" (dict "matchLabels" (include "ringlog.brokerLabels" . | fromYaml)) }}
{{- $release := dict "podSelector" (dict "matchLabels" (omit $brokers.podSelector.matchLabels "app.kubernetes.io/component")) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
spec:
  podSelector: {{ toJson $brokers.podSelector }}
  policyTypes: [Ingress]
  ingress:
    - {ports: [{port: 7000}], from: [{{ toJson $brokers }}]}
    - {ports: [{port: 9092}], from: {{ append $clients $release | toJson }}}
    - {ports: [{port: 9640}], from: {{ append ($policy.monitoring | default $namespace) $release | toJson }}}
    {{- if ne .Values.outside.type "PortForward" }}
    # A Service can hide the client's address, so `outside.sourceRanges` restricts this port.
    - {ports: [{port: 9094}]}
    {{- end }}
{{- if (.Values.registry).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-registry
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.labels" (list . "registry") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ringlog.labels" (list . "registry") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - {ports: [{port: 8081}], from: {{ append $clients $release | toJson }}}
{{- end }}
{{- end }}
