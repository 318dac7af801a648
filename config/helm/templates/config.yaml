apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "brokerd.metadata" (list . "") | nindent 2 }}
data:
  brokerd.toml: |
    {{- include "brokerd.toml" . | trim | nindent 4 }}
  {{- with .Values.acl }}
  acl.conf: {{ printf "%s\n" (join "\n" .) | quote }}
  {{- end }}
{{- if .Values.users }}
{{- $lines := list }}
{{- range $name, $user := .Values.users }}
{{- $lines = append $lines (printf "%s:%s\n" $name ($user.passwordHash | default (ternary "" (bcrypt (toString $user.password)) (empty $user.password)))) }}
{{- if gt (len ($user.password | default "")) 72 }}
{{- fail (printf "users.%s.password has more than 72 bytes: use passwordHash" $name) }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "brokerd.metadata" (list . "-users") | nindent 2 }}
data:
  passwords: {{ join "" $lines | b64enc }}
{{- end }}
{{- if not (or .Values.cluster.existingSecret (lookup "v1" "Secret" .Release.Namespace (include "brokerd.clusterSecret" .))) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "brokerd.metadata" (list . "-cluster") | nindent 2 }}
  annotations:
    # Helm does not manage what a hook creates. So no rollback undoes a rotation, and `helm uninstall` keeps it, like the volumes.
    helm.sh/hook: pre-install,pre-upgrade
data:
  cluster: {{ randAlphaNum 48 | b64enc }}
{{- end }}
