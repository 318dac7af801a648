{{- $service := .Values.service -}}
{{- if and $service.externalTrafficPolicy (eq $service.type "ClusterIP") -}}
{{- fail "service.externalTrafficPolicy needs the type LoadBalancer or NodePort" -}}
{{- else if and $service.loadBalancerSourceRanges (ne $service.type "LoadBalancer") -}}
{{- fail "service.loadBalancerSourceRanges needs the type LoadBalancer" -}}
{{- end -}}
{{- $ports := list -}}
{{- range .Values.listeners }}{{ if .enabled }}{{ $ports = append $ports (int .port) }}{{ end }}{{ end -}}
{{- if ne (len $ports) (len (uniq $ports)) }}{{ fail (printf "two listeners have the same port: %v" $ports) }}{{ end -}}
# The nodes find each other among the endpoints of this service.
apiVersion: v1
kind: Service
metadata:
  {{- include "brokerd.metadata" (list . "") | nindent 2 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  ipFamilies: [{{ .Values.ipFamily }}]
  # Nodes that wait for each other are not ready yet.
  publishNotReadyAddresses: true
  selector:
    {{- include "brokerd.selector" . | nindent 4 }}
  ports:
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: peers, port: 7946, protocol: TCP }
    - { name: health, port: 8081, protocol: TCP }
---
# For clients. It leaves out nodes that are not ready: those that start, drain, or are overloaded.
apiVersion: v1
kind: Service
metadata:
  {{- include "brokerd.metadata" (list . "-mqtt") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  ipFamilies: [{{ .Values.ipFamily }}]
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "brokerd.selector" . | nindent 4 }}
  ports:
    {{- range $kind, $fixed := include "brokerd.listeners" . | fromYaml }}
    {{- $listener := get $.Values.listeners $kind }}
    {{- if $listener.enabled }}
    - { name: {{ $fixed.name }}, port: {{ $listener.port }}, targetPort: {{ $fixed.name }}, protocol: TCP }
    {{- end }}
    {{- end }}
{{- if .Values.dashboard.service.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "brokerd.metadata" (list . "-dashboard") | nindent 2 }}
spec:
  ipFamilies: [{{ .Values.ipFamily }}]
  selector:
    {{- include "brokerd.selector" . | nindent 4 }}
  ports:
    - { name: http, port: 18083, protocol: TCP }
{{- end }}
