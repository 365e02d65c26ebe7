# Three brokers, each with a volume of its own: kubectl apply -f tools/kubernetes/ringlog.yaml
#
# Clients in the same cluster start from ringlog-peers:9092 and are led to the pods by name. What the nodes must give:
# - io_uring: the runtime's default seccomp profile blocks it, so the container runs without one. A namespace that
#   enforces the levels baseline or restricted refuses that: give it a Localhost profile with the io_uring calls.
# - Volumes on ext4 or XFS (O_DIRECT); a network file system will not do.
# - Locked memory, 64 KiB for each shard and at least 512 KiB: the limit is that of the container runtime's own service
#   (LimitMEMLOCK), pods cannot set it.
apiVersion: v1
kind: Service
metadata:
  name: ringlog-peers
  labels: &labels
    app.kubernetes.io/name: ringlog
spec:
  # A name for each pod, and one for all. Brokers look for each other before any of them is ready, and one whose disk is
  # full is not ready, but serves consumers.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - name: peers
      port: 7000
    - name: kafka
      port: 9092
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringlog
  labels: &labels
    app.kubernetes.io/name: ringlog
spec:
  # A majority of the voters must be up.
  maxUnavailable: 1
  selector:
    matchLabels: *labels
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringlog
  labels: &labels
    app.kubernetes.io/name: ringlog
  annotations:
    ignore-check.kube-linter.io/unset-cpu-requirements: "a throttled shard stops all of its partitions: no limit"
spec:
  serviceName: ringlog-peers
  replicas: 3
  # The cluster begins when all voters have answered: none may wait for another one to be ready.
  podManagementPolicy: Parallel
  # A pod that is ready may still lack records. docs/runbooks.md replaces one after the other, each once all are in sync.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      # SIGTERM is a clean stop.
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: *labels
      containers:
        - name: ringlog
          # Built with tools/compose/Dockerfile; name your registry and a version.
          image: ringlog:0.1.0
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The ordinal of the pod; Kubernetes 1.28 or newer.
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          args:
            - start
            - --data-dir=/var/lib/ringlog/data
            - --node-id=$(NODE_ID)
            # Without it there is one for each core of the node but one, as far as the memory limit allows. Memory: docs/configuration.md.
            - --shards=2
            - --listen=0.0.0.0:9092
            - --advertise=$(POD_NAME).ringlog-peers.$(POD_NAMESPACE).svc:9092
            - --http=0.0.0.0:9640
            - --peer-listen=0.0.0.0:7000
            - --peer-advertise=$(POD_NAME).ringlog-peers:7000
            # All that vote; whoever is made a voter later belongs here, too. A pod with an empty volume that is named
            # alone begins a cluster of its own where no other one answers.
            - --voters=0@ringlog-0.ringlog-peers:7000,1@ringlog-1.ringlog-peers:7000,2@ringlog-2.ringlog-peers:7000
            # For pods that are added later: they are no voters until `ringlog cluster add-voter` makes them one.
            - --join=ringlog-peers:7000
          ports:
            - name: kafka
              containerPort: 9092
            - name: peers
              containerPort: 7000
            - name: http
              containerPort: 9640
          livenessProbe:
            httpGet:
              path: /health/live
              port: http
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /health/ready
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: "3"
              memory: 3Gi
            limits:
              memory: 3Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
            seccompProfile:
              type: Unconfined
          volumeMounts:
            - name: data
              mountPath: /var/lib/ringlog
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 100Gi
