{{- $labels := include "ringlog.labels" (list . "scale-down-check") }}
{{- if .Values.scaleDownCheck -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-scale-down-check
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "ringlog.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "ringlog.container" . | nindent 10 }}
          command:
            - bash
            - -c
            - | {{- .Files.Get "scripts/scale-down-check" | trim | nindent 14 }}
            - scale-down-check
            - --bootstrap={{ include "ringlog.domain" . }}:9092
            {{- if .Values.tls.secret }}
            - --tls-ca=/mnt/ca/ca.crt
            {{- end }}
          env:
            - {name: REPLICAS, value: {{ quote .Values.replicas }}}
            - name: CURRENT_REPLICAS
              value: {{ lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "replicas" 0 | quote }}
            - {name: FIRST_REMOVED_POD, value: {{ .Release.Name }}-{{ .Values.replicas }}.{{ include "ringlog.domain" . }}}
            {{- if .Values.sasl.secret }}
            - {name: ADMIN, value: {{ quote .Values.sasl.admin }}}
            {{- end }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            {{- if .Values.tls.secret }}
            - {name: ca, mountPath: /mnt/ca}
            {{- end }}
            {{- if .Values.sasl.secret }}
            - {name: sasl, mountPath: /mnt/sasl}
            {{- end }}
      volumes:
        {{- if .Values.tls.secret }}
        - {{ include "ringlog.caVolume" . }}
        {{- end }}
        {{- with .Values.sasl.secret }}
        - {name: sasl, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
{{- end }}
