{{- /* The nodes look for each other, and read their number after a node has stopped. */ -}}
{{- $peers := dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") "verbs" (list "list") -}}
{{- $scale := dict "apiGroups" (list "apps") "resources" (list "statefulsets/scale") "resourceNames" (list (include "brokerd.name" .)) "verbs" (list "get") -}}
{{ include "brokerd.account" (list . "" (list $peers $scale)) }}
