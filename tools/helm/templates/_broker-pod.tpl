{{/* The brokers' pod template. It must not depend on the replicas beyond the voters, so that scaling restarts no pod. */}}
{{- define "ringlog.brokerPod" }}
{{- $volumes := splitList " " (include "ringlog.volumes" .) }}
{{- $secrets := dict "tls" (include "ringlog.tlsSecret" .) "sasl" .Values.sasl.secret "http-token" (include "ringlog.tokenSecret" .) }}
{{- $hasPeerTls := include "ringlog.hasPeerTls" . }}
metadata:
  labels: {{ merge (include "ringlog.brokerLabels" . | fromYaml) .Values.podLabels | toJson }}
  annotations: {{ merge (dict "checksum/config" (include "ringlog.properties" . | sha256sum)) .Values.podAnnotations | toJson }}
spec:
  {{- include "ringlog.pod" . | nindent 2 }}
  serviceAccountName: {{ .Release.Name }}
  priorityClassName: {{ quote .Values.priorityClassName }}
  terminationGracePeriodSeconds: 120
  {{- if .Values.oneBrokerPerNode }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "ringlog.brokerLabels" . | nindent 14 }}
  {{- end }}
  {{- if .Values.rackLabel }}
  topologySpreadConstraints:
    - topologyKey: {{ quote .Values.rackLabel }}
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchLabels: {{- include "ringlog.brokerLabels" . | nindent 10 }}
  {{- end }}
  initContainers:
    {{- if .Values.rackLabel }}
    - name: rack
      {{- include "ringlog.container" . | nindent 6 }}
      command: {{- include "ringlog.command" (list . "api" "rack") | nindent 8 }}
      env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: RACK_LABEL, value: {{ quote .Values.rackLabel }}}
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: rack, mountPath: /mnt/rack}
        - {name: api, mountPath: /mnt/api}
    {{- end }}
    {{- if $hasPeerTls }}
    - name: peer-key
      {{- include "ringlog.peerKey" . | nindent 6 }}
      args: [once]
    {{- end }}
  containers:
    - name: ringlog
      {{- include "ringlog.container" . | nindent 6 }}
        {{- with .Values.seccompProfile }}
        seccompProfile: {type: Localhost, localhostProfile: {{ quote . }}}
        {{- end }}
      command: {{- include "ringlog.command" (list . "start") | nindent 8 }}
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        - {name: DOMAIN, value: {{ include "ringlog.domain" . }}}
        - {name: OUTSIDE_HOST, value: {{ include "ringlog.outsideHost" . | quote }}}
        {{- if .Values.raiseLevel }}
        - {name: RAISE_LEVEL, value: "true"}
        {{- end }}
        {{- with .Values.outside }}
        {{- if eq .type "LoadBalancer" }}
        - {name: OUTSIDE_PORT, value: {{ quote .port }}}
        {{- else }}
        - {name: OUTSIDE_FIRST_PORT, value: {{ quote .firstPort }}}
        {{- end }}
        {{- end }}
        {{- if include "ringlog.tokenSecret" . }}
        {{- /* Not in the ConfigMap, which pods that have yet to be updated also read. */}}
        - {name: RINGLOG_HTTP_TOKEN_FILE, value: /mnt/http-token/token}
        {{- end }}
        {{- range .Values.env }}
        - {{ toJson . }}
        {{- end }}
      envFrom: {{ toJson .Values.envFrom }}
      ports:
        - {name: kafka, containerPort: 9092}
        - {name: outside, containerPort: 9094}
        - {name: peers, containerPort: 7000}
        - {name: http, containerPort: 9640}
      livenessProbe:
        httpGet: {path: /health/live, port: http}
        timeoutSeconds: 5
      # The Services ignore readiness, so a failed probe costs no client anything. A late one allows an eviction.
      readinessProbe:
        exec:
          command: {{- include "ringlog.command" (list . "ready") | nindent 12 }}
        periodSeconds: 2
        failureThreshold: 1
        timeoutSeconds: 30
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: config, mountPath: /mnt/config}
        {{- range $volumes }}
        - {name: {{ . }}, mountPath: /mnt/{{ . }}}
        {{- end }}
        {{- range $name, $secret := $secrets }}{{ if $secret }}
        - {name: {{ $name }}, mountPath: /mnt/{{ $name }}}
        {{- end }}{{ end }}
        {{- if .Values.rackLabel }}
        - {name: rack, mountPath: /mnt/rack}
        {{- end }}
        {{- if $hasPeerTls }}
        - {name: peer-tls, mountPath: /mnt/peer-tls, readOnly: true}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
    {{- if $hasPeerTls }}
    - name: peer-key-renewal
      {{- include "ringlog.peerKey" . | nindent 6 }}
    {{- end }}
  volumes:
    - {name: config, configMap: {name: {{ .Release.Name }}}}
    {{- range $name, $secret := $secrets }}{{ if $secret }}
    - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
    {{- end }}{{ end }}
    {{- if .Values.rackLabel }}
    - {name: rack, emptyDir: {}}
    {{- end }}
    {{- if $hasPeerTls }}
    - {name: peer-tls, emptyDir: {medium: Memory}}
    {{- end }}
    # The broker's container mounts neither of these.
    {{- with .Values.tls.peerSecret }}
    - {name: peer-secret, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
    {{- if or .Values.rackLabel (and $hasPeerTls (not .Values.tls.peerSecret)) }}
    - {{ include "ringlog.apiVolume" . }}
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{/* A container that provides the broker with its peer key. */}}
{{- define "ringlog.peerKey" -}}
{{- $source := empty .Values.tls.peerSecret | ternary "api" "peer-secret" -}}
{{ include "ringlog.container" . }}
command: {{- include "ringlog.command" (list . "api" "peer-key") | nindent 2 }}
env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
# Equal requests and limits keep a pod in the class Guaranteed, which exclusive cores need.
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {cpu: 50m, memory: 64Mi}
volumeMounts:
  - {name: peer-tls, mountPath: /mnt/peer-tls}
  - {name: {{ $source }}, mountPath: /mnt/{{ $source }}}
{{- end }}
