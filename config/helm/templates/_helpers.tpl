{{/* A StatefulSet or CronJob with a longer name cannot create its pods. */}}
{{- define "brokerd.name" -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-brokerd" .Release.Name) (contains "brokerd" .Release.Name)) -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) -}}
{{- fail (printf "the name %q must have at most 45 characters of a-z 0-9 -, and begin with a letter: set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Kubernetes does not allow changing a selector, and config/kubernetes.yaml was released with this one. */}}
{{- define "brokerd.selector" -}}
app: {{ include "brokerd.name" . | quote }}
{{- end -}}

{{/* Takes the root and the suffix of the name. */}}
{{- define "brokerd.metadata" -}}
{{- $root := index . 0 -}}
name: {{ print (include "brokerd.name" $root) (index . 1) | quote }}
labels:
  app.kubernetes.io/name: brokerd
  app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
{{- end -}}

{{- define "brokerd.clusterSecret" -}}
{{- .Values.cluster.existingSecret | default (printf "%s-cluster" (include "brokerd.name" .)) -}}
{{- end -}}

{{/* Empty without a certificate. */}}
{{- define "brokerd.tlsSecret" -}}
{{- $tls := .Values.tls -}}
{{- if and $tls.existingSecret $tls.certManager.issuerRef -}}
{{- fail "tls.existingSecret and tls.certManager.issuerRef are both set: remove one of them" -}}
{{- else if $tls.certManager.issuerRef -}}
{{- include "brokerd.name" . }}-tls
{{- else -}}
{{- $tls.existingSecret -}}
{{- end -}}
{{- end -}}

{{- define "brokerd.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end -}}
