{{- /* The Jobs that run before and after an upgrade or rollback, and the one that applies `declared`. */}}
{{- $guards := ne ((.Values.upgradeCheck).enabled | toString) "false" }}
{{- $labels := include "ringlog.labels" (list . "hook") }}
{{- $account := printf "%s-hook" .Release.Name }}
{{- $jobs := dict }}
{{- if or $guards .Values.scaleDownCheck }}
  {{- $scripts := .Values.scaleDownCheck | ternary (list "scale-down-check") list }}
  {{- $_ := set $jobs "pre" (concat $scripts ($guards | ternary (list "level-check" "api" "survey" "pause") list)) }}
{{- end }}
{{- $declared := .Values.declared | default dict }}
{{- $configMap := $declared.configMap | default (printf "%s-declared" .Release.Name) }}
{{- if or $declared.file $declared.configMap }}
  {{- $_ := set $jobs "apply" (list "apply") }}
{{- end }}
{{- with $declared.file }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $configMap }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
data:
  declared.yaml: {{ toJson . }}
{{- end }}
{{- if $guards }}
  {{- $_ := set $jobs "post" (list "api" "survey" "resume") }}
  {{- $pods := list }}
  {{- range until (int .Values.replicas) }}{{ $pods = append $pods (printf "%s-%d" $.Release.Name .) }}{{ end }}
  {{- /* As hooks, these also exist in the first upgrade from a chart without them, and only while the Jobs run. */}}
  {{- range $kind := list "ServiceAccount" "Role" "RoleBinding" }}{{ with $ }}
---
apiVersion: {{ eq $kind "ServiceAccount" | ternary "v1" "rbac.authorization.k8s.io/v1" }}
kind: {{ $kind }}
metadata:
  name: {{ $account }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback,post-upgrade,post-rollback
    helm.sh/hook-weight: {{ eq $kind "RoleBinding" | ternary "-1" "-2" | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- if eq $kind "Role" }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote .Release.Name }}], verbs: [get, list, patch]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [delete]}
{{- else if eq $kind "RoleBinding" }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
  {{- end }}{{ end }}
{{- end }}
{{- range $when, $scripts := $jobs }}{{ with $ }}
{{- $applies := eq $when "apply" }}
{{- $usesApi := and $guards (not $applies) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-{{ $when }}{{ if not $applies }}-upgrade{{ end }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    {{- if $applies }}
    {{- /* Not after a rollback: an older file fails once a topic has more partitions. */}}
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
    {{- else }}
    helm.sh/hook: {{ $when }}-upgrade,{{ $when }}-rollback
    {{- end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "ringlog.pod" . | nindent 6 }}
      {{- if $usesApi }}
      serviceAccountName: {{ $account }}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: {{ $applies | ternary "apply" "check" }}
          {{- include "ringlog.container" . | nindent 10 }}
          command: {{- include "ringlog.command" (concat (list . "login") $scripts) | nindent 12 }}
            - --bootstrap={{ include "ringlog.domain" . }}:9092
          env:
            {{- if $applies }}
            - {name: WAIT_SECONDS, value: {{ $declared.waitSeconds | default 180 | int | quote }}}
            - {name: REPLICAS, value: {{ quote .Values.replicas }}}
            - {name: APPLY_ARGS, value: {{ $declared.extraArgs | default list | toJson | quote }}}
            {{- else }}
            - {name: RELEASE, value: {{ quote .Release.Name }}}
            - {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
            - {name: WAIT_SECONDS, value: {{ (.Values.upgradeCheck).waitSeconds | default 180 | int | quote }}}
            - {name: REPLICAS, value: {{ quote .Values.replicas }}}
            - name: CURRENT_REPLICAS
              value: {{ lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "replicas" 0 | quote }}
            - {name: FIRST_REMOVED_POD, value: {{ .Release.Name }}-{{ .Values.replicas }}.{{ include "ringlog.domain" . }}}
            {{- end }}
            {{- include "ringlog.loginEnv" (list . .Values.sasl.admin) | indent 12 }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            {{- if $applies }}
            - {name: declared, mountPath: /mnt/declared}
            {{- end }}
            {{- if $usesApi }}
            - {name: api, mountPath: /mnt/api}
            {{- end }}
            {{- if include "ringlog.tlsSecret" . }}
            - {name: ca, mountPath: /mnt/ca}
            {{- end }}
            {{- if .Values.sasl.secret }}
            - {name: sasl, mountPath: /mnt/sasl}
            {{- end }}
      volumes:
        {{- if $applies }}
        - {name: declared, configMap: {name: {{ quote $configMap }}}}
        {{- end }}
        {{- if $usesApi }}
        - {{ include "ringlog.apiVolume" . }}
        {{- end }}
        {{- if include "ringlog.tlsSecret" . }}
        {{- /* The upgrade that turns on cert-manager has yet to create this Secret. */}}
        - {{ include "ringlog.caVolume" . | fromYaml | merge (dict "secret" (dict "optional" (empty .Values.tls.secret))) | toJson }}
        {{- end }}
        {{- with .Values.sasl.secret }}
        - {name: sasl, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
{{- end }}{{ end }}
