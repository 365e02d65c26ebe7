apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
spec:
  clusterIP: None
  # Brokers must find each other before any is ready, and a broker that is catching up already serves clients.
  publishNotReadyAddresses: true
  selector: {{- include "ringlog.brokerLabels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: peers, port: 7000}
{{- $outside := .Values.outside }}
{{- if ne $outside.type "PortForward" }}
{{- range $id := until (int .Values.replicas) }}{{ with $ }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-{{ $id }}-outside
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ringlog.brokerLabels" . | nindent 4 }}
  annotations: {{ toJson $outside.annotations | replace "{id}" (toString $id) }}
spec:
  type: {{ $outside.type }}
  publishNotReadyAddresses: true
  {{- if eq $outside.type "LoadBalancer" }}
  loadBalancerSourceRanges: {{ toJson $outside.sourceRanges }}
  {{- end }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ .Release.Name }}-{{ $id }}
  ports:
    - name: outside
      port: {{ $outside.port }}
      targetPort: outside
      {{- if eq $outside.type "NodePort" }}
      nodePort: {{ add $outside.firstPort $id }}
      {{- end }}
{{- end }}{{ end }}
{{- end }}
