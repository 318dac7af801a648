{{- $metrics := .Values.metrics -}}
{{- if $metrics.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "brokerd.metadata" (list . "") | nindent 2 }}
    {{- with $metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: brokerd
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: health
      interval: {{ $metrics.serviceMonitor.interval }}
      # Alerts then name the node, and not an address that changes with each pod.
      relabelings:
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
{{- end }}
{{- if $metrics.alerts.enabled }}
{{- if not $metrics.serviceMonitor.enabled }}{{ fail "metrics.alerts needs metrics.serviceMonitor.enabled" }}{{ end }}
{{- /* One Prometheus may scrape several clusters, which the rules must not mix. */}}
{{- $own := printf "{job=%q,namespace=%q}" (include "brokerd.name" .) .Release.Namespace }}
{{- $rules := regexReplaceAll "brokerd_[a-z_]+" (.Files.Get "generated/alerts.yaml") (print "${0}" $own) | replace "{job=\"brokerd\"}" $own }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "brokerd.metadata" (list . "") | nindent 2 }}
    {{- with $metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $rules | nindent 2 }}
{{- end }}
