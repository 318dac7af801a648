{{/* Takes the root, the suffix of the name, and the rules of the role. */}}
{{- define "brokerd.account" -}}
{{- $metadata := include "brokerd.metadata" . | nindent 2 -}}
{{- $name := print (include "brokerd.name" (index . 0)) (index . 1) | quote -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata }}
rules:
  {{- toYaml (index . 2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata }}
subjects:
  - { kind: ServiceAccount, name: {{ $name }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
{{- end -}}
