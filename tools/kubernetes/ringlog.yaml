# Three brokers with one volume each: kubectl apply -f tools/kubernetes/ringlog.yaml
#
# Clients in the same Kubernetes cluster bootstrap from ringlog-peers:9092, then connect to the pods by name. Clients
# outside it use the listener OUTSIDE. No port is encrypted or authenticated, so that listener is on each pod's loopback:
#
#   for n in 0 1 2; do kubectl port-forward ringlog-$n 290$n:9094 & done
#   ringlog cluster status --bootstrap localhost:2900
#
# docs/operating/deploying.md shows how to secure and publish it. Each node must provide:
# - tools/compose/seccomp.json, installed as /var/lib/kubelet/seccomp/ringlog.json. The runtime's default profile blocks
#   io_uring, and this one adds only its three system calls. Without the file the container is not created.
# - Volumes on ext4 or XFS (O_DIRECT). Network file systems are not supported.
# - Locked memory: 64 KiB per shard, and at least 512 KiB. Pods inherit LimitMEMLOCK= from the container runtime's
#   service and cannot set it.
apiVersion: v1
kind: Service
metadata:
  name: ringlog-peers
  labels: &labels
    app.kubernetes.io/name: ringlog
spec:
  # Headless: one DNS name per pod, and one for all. Pods that are not ready are included, because brokers must find each
  # other before any is ready, and a broker that is catching up is not ready but already serves clients.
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
    ignore-check.kube-linter.io/unset-cpu-requirements: "no CPU limit: a throttled shard stalls all its partitions"
spec:
  serviceName: ringlog-peers
  replicas: 3
  # The cluster forms only when all voters are running, so no pod may wait for another to be ready.
  podManagementPolicy: Parallel
  # A pod is ready once its replicas are in sync, so Kubernetes can replace the pods one after the other.
  # It stays ready, so check `ringlog cluster status` before you change the template.
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      # SIGTERM starts a graceful shutdown.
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
          # Build it with tools/compose/Dockerfile, and set your registry and version here.
          image: ringlog:0.4.0
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The pod's ordinal. Needs Kubernetes 1.28 or newer.
            - name: NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          args:
            - start
            - --data-dir=/var/lib/ringlog/data
            - --node-id=$(NODE_ID)
            # The default is the node's cores minus one, as far as the memory limit allows: see docs/operating/configuration.md.
            - --shards=2
            - --listen=0.0.0.0:9092
            - --advertise=$(POD_NAME).ringlog-peers.$(POD_NAMESPACE).svc:9092
            - --listen=OUTSIDE://127.0.0.1:9094
            # A valid port for up to 100 pods.
            - --advertise=OUTSIDE://localhost:290$(NODE_ID)
            - --set=listener.security.protocol.map=OUTSIDE:PLAINTEXT
            - --http=0.0.0.0:9640
            - --peer-listen=0.0.0.0:7000
            - --peer-advertise=$(POD_NAME).ringlog-peers:7000
            # List all voters, including those promoted later. A pod that is the only listed voter, has an empty volume
            # and reaches no other broker forms a new cluster.
            - --voters=0@ringlog-0.ringlog-peers:7000,1@ringlog-1.ringlog-peers:7000,2@ringlog-2.ringlog-peers:7000
            # Pods added later join as learners and get their share of the replicas. Before scaling down, run
            # `ringlog cluster decommission` for the pods with the highest ordinals.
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
              path: /health/synced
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
              type: Localhost
              localhostProfile: ringlog.json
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
