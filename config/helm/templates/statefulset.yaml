{{- $name := include "brokerd.name" . -}}
{{- $address := ternary "[$(POD_IP)]:7946" "$(POD_IP):7946" (eq .Values.ipFamily "IPv6") -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "brokerd.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name | quote }}
  replicas: {{ .Values.replicaCount }}
  # All start at once, because they wait for each other. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  # A node that has just become ready still copies replicas.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "brokerd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- toYaml (merge (dict "app" $name "app.kubernetes.io/name" "brokerd" "app.kubernetes.io/instance" .Release.Name) (.Values.podLabels | default dict)) | nindent 8 }}
      annotations:
        {{- toYaml (merge (dict "checksum/restart-keys" (include "brokerd.restartChecksum" .)) (.Values.podAnnotations | default dict)) | nindent 8 }}
    spec:
      serviceAccountName: {{ $name | quote }}
      automountServiceAccountToken: true
      # Their variables would begin with BROKERD_, like those of the configuration.
      enableServiceLinks: false
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      # The scheduler ignores both preferred constraints below on a machine without a zone. This still keeps the pods apart.
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" $name)) }}
      {{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
      affinity:
        {{- toYaml (mergeOverwrite (dict "podAntiAffinity" $apart) (.Values.affinity | default dict)) | nindent 8 }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: {{ $.Values.spread }}
          labelSelector: { matchLabels: { {{ include "brokerd.selector" $ }} } }
        {{- end }}
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 3600 }}
      containers:
        - name: brokerd
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: ["--node-name", "$(POD_NAME)"]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: BROKERD_CLUSTER__BIND, value: {{ quote $address }} }
            # From version 1.35, Kubernetes copies this label from the machine to the pod.
            - { name: BROKERD_NODE__ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "brokerd.containerSecurity" . | nindent 12 }}
          # All listeners are named, so that enabling one restarts no pod.
          ports:
            {{- range include "brokerd.listeners" . | fromYaml }}
            - { name: {{ .name }}, containerPort: {{ .port }}, protocol: TCP }
            {{- end }}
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
            {{- range $number, $secret := .Values.extraSecrets }}
            - { name: extra-{{ $number }}, mountPath: /etc/brokerd-secrets/{{ $secret }}, readOnly: true }
            {{- end }}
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
              - configMap: { name: {{ $name | quote }} }
              - secret: { name: {{ include "brokerd.clusterSecret" . | quote }}, items: [{ key: cluster, path: cluster.secret }] }
              - secret: { name: {{ $name }}-users, optional: true }
        - name: tls
          secret: { secretName: {{ include "brokerd.tlsSecret" . | default (printf "%s-tls" $name) | quote }}, optional: true, defaultMode: 288 }
        {{- range $number, $secret := .Values.extraSecrets }}
        - name: extra-{{ $number }}
          secret: { secretName: {{ quote $secret }}, defaultMode: 288 }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.persistence.size }} }
{{- if .Values.podDisruptionBudget.enabled }}
---
# `kubectl drain` and upgrades of the machines take one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "brokerd.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  # An overloaded node is not ready, but still has clients and sessions. So it may go only while all others are ready.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      {{- include "brokerd.selector" . | nindent 6 }}
{{- end }}
