# Three brokerd nodes without Helm, for a namespace with the Pod Security Standard "restricted". config/package/kubernetes writes
# this file from the chart in config/helm, which has more options: see docs/kubernetes.md. Push the image to your registry, and
# write its name below.
#
#   kubectl create namespace mqtt
#   kubectl label namespace mqtt pod-security.kubernetes.io/enforce=restricted
#   kubectl config set-context --current --namespace mqtt
#   kubectl create secret generic brokerd --from-literal=cluster="$(brokerctl cluster keygen)"
#   kubectl apply -f config/kubernetes.yaml
#   kubectl rollout status statefulset brokerd
#   kubectl exec brokerd-0 -- brokerctl users add dev-1        # prints the secret of the new user
#
# Clients connect to the service "brokerd-mqtt". The nodes reload the ConfigMap when it changes.
---
# `kubectl drain` and upgrades of the machines take one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "brokerd"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
spec:
  maxUnavailable: 1
  # An overloaded node is not ready, but still has clients and sessions. So it may go only while all others are ready.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app: "brokerd"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "brokerd"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
automountServiceAccountToken: false
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: "brokerd"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
data:
  brokerd.toml: |
    admin.listen = "unix:/run/brokerd/admin.sock"
    auth.identities = true
    authz.no_match = "deny"
    cluster.discovery = "kubernetes"
    cluster.kubernetes.service = "brokerd"
    cluster.kubernetes.statefulset = "brokerd"
    cluster.secret_file = "/etc/brokerd/cluster.secret"
    health.listen = "0.0.0.0:8081"
    http.listen = "127.0.0.1:18083"
    listeners.tcp.default.bind = "0.0.0.0:1883"
    node.data_dir = "/var/lib/brokerd"
    node.drain_on_stop = "60s"
    node.reload_on_change = true
    persistence.backend = "disk"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "brokerd"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
rules:
  - apiGroups:
    - discovery.k8s.io
    resources:
    - endpointslices
    verbs:
    - list
  - apiGroups:
    - apps
    resourceNames:
    - brokerd
    resources:
    - statefulsets/scale
    verbs:
    - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "brokerd"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
subjects:
  - { kind: ServiceAccount, name: "brokerd" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: "brokerd" }
---
# The nodes find each other among the endpoints of this service.
apiVersion: v1
kind: Service
metadata:
  name: "brokerd"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  ipFamilies: [IPv4]
  # Nodes that wait for each other are not ready yet.
  publishNotReadyAddresses: true
  selector:
    app: "brokerd"
  ports:
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: peers, port: 7946, protocol: TCP }
    - { name: health, port: 8081, protocol: TCP }
---
# For clients. It leaves out nodes that are not ready: those that start, drain, or are overloaded.
apiVersion: v1
kind: Service
metadata:
  name: "brokerd-mqtt"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
spec:
  type: ClusterIP
  ipFamilies: [IPv4]
  selector:
    app: "brokerd"
  ports:
    - { name: mqtt, port: 1883, targetPort: mqtt, protocol: TCP }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "brokerd"
  labels:
    app.kubernetes.io/name: brokerd
    app.kubernetes.io/instance: "brokerd"
spec:
  serviceName: "brokerd"
  replicas: 3
  # All start at once, because they wait for each other. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  # A node that has just become ready still copies replicas.
  minReadySeconds: 10
  selector:
    matchLabels:
      app: "brokerd"
  template:
    metadata:
      labels:
        app: brokerd
        app.kubernetes.io/instance: brokerd
        app.kubernetes.io/name: brokerd
      annotations:
        checksum/restart-keys: 618140cb343ca9a1ca10e9f25f50db004c0e738f634ba8267b071bf157dc9f0a
    spec:
      serviceAccountName: "brokerd"
      automountServiceAccountToken: true
      # Their variables would begin with BROKERD_, like those of the configuration.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      # The scheduler ignores both preferred constraints below on a machine without a zone. This still keeps the pods apart.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: brokerd
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: "brokerd" } }
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: "brokerd" } }
      terminationGracePeriodSeconds: 3660
      containers:
        - name: brokerd
          image: brokerd:0.6.0
          imagePullPolicy: IfNotPresent
          args: ["--node-name", "$(POD_NAME)"]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: BROKERD_CLUSTER__BIND, value: "$(POD_IP):7946" }
            # From version 1.35, Kubernetes copies this label from the machine to the pod.
            - { name: BROKERD_NODE__ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # All listeners are named, so that enabling one restarts no pod.
          ports:
            - { name: mqtt, containerPort: 1883, protocol: TCP }
            - { name: mqtts, containerPort: 8883, protocol: TCP }
            - { name: ws, containerPort: 8083, protocol: TCP }
            - { name: wss, containerPort: 8084, protocol: TCP }
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: peers, containerPort: 7946, protocol: TCP }
            - { name: health, containerPort: 8081, protocol: TCP }
          # Five minutes to read a large store and to join.
          startupProbe: { httpGet: { path: /livez, port: health }, periodSeconds: 2, failureThreshold: 150 }
          livenessProbe: { httpGet: { path: /livez, port: health }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3 }
          readinessProbe: { httpGet: { path: /readyz, port: health }, periodSeconds: 2, failureThreshold: 1 }
          volumeMounts:
            - { name: data, mountPath: /var/lib/brokerd }
            - { name: run, mountPath: /run }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /etc/brokerd, readOnly: true }
            - { name: tls, mountPath: /etc/brokerd-tls, readOnly: true }
      volumes:
        # Every user can write to an emptyDir, so the node makes a directory of its own in it, for the socket of brokerctl.
        - name: run
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        # brokerctl sorts long lists here. With a size limit, such a list would get the pod evicted.
        - name: tmp
          emptyDir: {}
        # Kubernetes replaces all files of a volume together, so a change of any of them causes one reload.
        - name: config
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: { name: "brokerd" }
              - secret: { name: "brokerd", items: [{ key: cluster, path: cluster.secret }] }
              - secret: { name: brokerd-users, optional: true }
        - name: tls
          secret: { secretName: "brokerd-tls", optional: true, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
