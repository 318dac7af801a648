# Three brokerd nodes in a namespace with the Pod Security Standard "restricted". The image is the one that config/package/build
# makes: push it to your registry and write its name below.
#
#   kubectl create namespace mqtt
#   kubectl label namespace mqtt pod-security.kubernetes.io/enforce=restricted
#   kubectl config set-context --current --namespace mqtt
#   kubectl create secret generic brokerd --from-literal=cluster="$(brokerctl cluster keygen)"
#   kubectl apply -f config/kubernetes.yaml
#   kubectl rollout status statefulset brokerd
#   kubectl exec brokerd-0 -- brokerctl users add dev-1        # prints the secret of the new user
#
# After scaling in, remove each former pod from the cluster. Otherwise the alarm member_down begins ten minutes later. If the pod
# could not hand over all its sessions, backups fail until then, and this command gives up those that have no replica:
#
#   kubectl exec brokerd-0 -- brokerctl cluster force-leave brokerd-3
#
# Clients connect to the service "brokerd-mqtt". docs/clustering.md explains discovery, config/brokerd.toml every key.

# The nodes find each other by this name.
apiVersion: v1
kind: Service
metadata:
  name: brokerd
spec:
  clusterIP: None
  # Nodes that wait for each other are not ready yet. Without this line DNS omits them, and they never meet.
  publishNotReadyAddresses: true
  selector: { app: brokerd }
  ports:
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: peers, port: 7946, protocol: TCP }
---
# For clients. It leaves out nodes that are not ready: those that start, drain, or are overloaded.
apiVersion: v1
kind: Service
metadata:
  name: brokerd-mqtt
spec:
  # LoadBalancer reaches clients outside the cluster. Add TLS first: see the listener below.
  type: ClusterIP
  selector: { app: brokerd }
  ports:
    - { name: mqtt, port: 1883, targetPort: mqtt, protocol: TCP }
    # - { name: mqtts, port: 8883, targetPort: mqtts, protocol: TCP }
---
# `kubectl drain` and upgrades of the machines take one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: brokerd
spec:
  maxUnavailable: 1
  # A pod that is broken already must not block the upgrade of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: brokerd }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: brokerd
spec:
  serviceName: brokerd
  replicas: 3
  # All start at once, for they wait for each other. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: brokerd }
  template:
    metadata:
      labels: { app: brokerd }
    spec:
      serviceAccountName: brokerd
      # Only discovery by the Kubernetes API needs the token: see the end of this file.
      automountServiceAccountToken: false
      securityContext:
        # The user of the image. Its group owns the volume and the secret.
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # "Preferred", so that three nodes also start on a single machine for a trial.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: { app: brokerd } }
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: { matchLabels: { app: brokerd } }
      # Longer than BROKERD_NODE__DRAIN_ON_STOP, and 5 s more for the stop itself.
      terminationGracePeriodSeconds: 75
      containers:
        - name: brokerd
          image: brokerd:0.3.0
          args: ["--node-name", "$(POD_NAME)"]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            # With IPv6 addresses, write "[$(POD_IP)]" in these four.
            - { name: BROKERD_CLUSTER__BIND, value: "$(POD_IP):7946" }
            - { name: BROKERD_CLUSTER__ADVERTISE, value: "$(POD_IP):7946" }
            - { name: BROKERD_HEALTH__LISTEN, value: "$(POD_IP):8081" }
            - { name: BROKERD_LISTENERS__TCP__DEFAULT__BIND, value: "$(POD_IP):1883" }
            # TLS for clients, with a secret of type kubernetes.io/tls. Add its volume, the port and the line in the service too.
            # - { name: BROKERD_LISTENERS__TLS__PUBLIC__BIND, value: "$(POD_IP):8883" }
            # - { name: BROKERD_LISTENERS__TLS__PUBLIC__CERTIFICATE, value: /etc/brokerd-tls/tls.crt }
            # - { name: BROKERD_LISTENERS__TLS__PUBLIC__KEY, value: /etc/brokerd-tls/tls.key }
            # Users are the same on all nodes: `brokerctl users`. Nobody connects without one.
            - { name: BROKERD_AUTH__IDENTITIES, value: "true" }
            # A node that is stopped hands its clients and sessions to the others first.
            - { name: BROKERD_NODE__DRAIN_ON_STOP, value: 60s }
            - { name: BROKERD_CLUSTER__SECRET_FILE, value: /etc/brokerd-secret/cluster }
            - { name: BROKERD_CLUSTER__DISCOVERY, value: dns }
            # Completed by the search list of the pod's /etc/resolv.conf.
            - { name: BROKERD_CLUSTER__DNS__NAME, value: brokerd }
            # Instead of DNS, the Kubernetes API can name the peers. It needs the Role below and the token above.
            # - { name: BROKERD_CLUSTER__DISCOVERY, value: kubernetes }
            # - { name: BROKERD_CLUSTER__KUBERNETES__SERVICE, value: brokerd }
          # Size the memory for your clients: brokerd keeps to four fifths of the limit. A limit on CPU would only delay messages;
          # add one if your namespace demands it.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          ports:
            - { name: mqtt, containerPort: 1883, protocol: TCP }
            # - { name: mqtts, containerPort: 8883, protocol: TCP }
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: peers, containerPort: 7946, protocol: TCP }
            - { name: health, containerPort: 8081, protocol: TCP }
          # Five minutes to read a large store and to join.
          startupProbe: { httpGet: { path: /livez, port: health }, periodSeconds: 2, failureThreshold: 150 }
          livenessProbe: { httpGet: { path: /livez, port: health }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3 }
          readinessProbe: { httpGet: { path: /readyz, port: health }, periodSeconds: 2, failureThreshold: 1 }
          volumeMounts:
            - { name: data, mountPath: /var/lib/brokerd }
            - { name: run, mountPath: /run/brokerd }
            - { name: secret, mountPath: /etc/brokerd-secret, readOnly: true }
      volumes:
        # The socket for brokerctl.
        - name: run
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        - name: secret
          secret: { secretName: brokerd, defaultMode: 0400 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: brokerd
automountServiceAccountToken: false
---
# Only for BROKERD_CLUSTER__DISCOVERY=kubernetes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: brokerd
rules:
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: brokerd
subjects:
  - { kind: ServiceAccount, name: brokerd }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: brokerd }
