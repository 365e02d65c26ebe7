apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
data:
  server.properties: | {{- include "ringlog.properties" . | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ .Values.replicas }}
  # The cluster forms only when all voters are running, so no pod may wait for another to be ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ringlog.brokerLabels" . | nindent 6 }}
  template: {{- include "ringlog.override" (list (include "ringlog.brokerPod" .) .Values.podTemplate) | nindent 4 }}
  volumeClaimTemplates:
    {{- range splitList " " (include "ringlog.volumes" .) }}
    - metadata:
        name: {{ . }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $.Values.storage.size }}
    {{- end }}
{{- if .Values.disruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.disruptionBudget.maxUnavailable }}
  selector:
    matchLabels: {{- include "ringlog.brokerLabels" . | nindent 6 }}
{{- end }}
