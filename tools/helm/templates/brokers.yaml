{{- $volumes := splitList " " (include "ringlog.volumes" .) }}
{{- $secrets := dict "tls" .Values.tls.secret "peer-tls" .Values.tls.peerSecret "sasl" .Values.sasl.secret -}}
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
  template:
    metadata:
      labels: {{ merge (include "ringlog.brokerLabels" . | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ merge (dict "checksum/config" (include "ringlog.properties" . | sha256sum)) .Values.podAnnotations | toJson }}
    spec:
      {{- include "ringlog.pod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}
      priorityClassName: {{ quote .Values.priorityClassName }}
      terminationGracePeriodSeconds: 120
      {{- if .Values.oneBrokerPerNode }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "ringlog.brokerLabels" . | nindent 18 }}
      {{- end }}
      {{- if .Values.rackLabel }}
      topologySpreadConstraints:
        - topologyKey: {{ quote .Values.rackLabel }}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "ringlog.brokerLabels" . | nindent 14 }}
      initContainers:
        - name: rack
          {{- include "ringlog.container" . | nindent 10 }}
          command:
            - bash
            - -c
            - | {{- .Files.Get "scripts/rack" | trim | nindent 14 }}
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: RACK_LABEL, value: {{ quote .Values.rackLabel }}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: rack, mountPath: /mnt/rack}
            - {name: api, mountPath: /mnt/api}
      {{- end }}
      containers:
        - name: ringlog
          {{- include "ringlog.container" . | nindent 10 }}
            {{- with .Values.seccompProfile }}
            seccompProfile: {type: Localhost, localhostProfile: {{ quote . }}}
            {{- end }}
          command:
            - bash
            - -c
            - | {{- .Files.Get "scripts/start" | trim | nindent 14 }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            - {name: DOMAIN, value: {{ include "ringlog.domain" . }}}
            {{- with .Values.outside }}
            - {name: OUTSIDE_HOST, value: {{ .host | default (eq .type "PortForward" | ternary "localhost" "") | quote }}}
            {{- if eq .type "LoadBalancer" }}
            - {name: OUTSIDE_PORT, value: {{ quote .port }}}
            {{- else }}
            - {name: OUTSIDE_FIRST_PORT, value: {{ quote .firstPort }}}
            {{- end }}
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
          # A pod is ready once its replicas are in sync, so Kubernetes can replace the pods one after the other.
          readinessProbe:
            httpGet: {path: /health/synced, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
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
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        {{- range $name, $secret := $secrets }}{{ if $secret }}
        - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
        {{- end }}{{ end }}
        {{- if .Values.rackLabel }}
        - {name: rack, emptyDir: {}}
        # Only the init container gets a token.
        - name: api
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    {{- range $volumes }}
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
