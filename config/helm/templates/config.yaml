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
{{- /* A new hash closes the connections of its user. So an unchanged password keeps the hash of the last installation. */}}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (printf "%s-hashes" (include "brokerd.name" .)) }}
{{- $former := dig "data" "hashes" (b64enc "{}") $installed | b64dec | fromJson }}
{{- $hashes := dict }}
{{- $lines := list }}
{{- range $name, $user := .Values.users }}
{{- $hash := $user.passwordHash }}
{{- with $user.password }}
{{- if gt (len .) 72 }}
{{- fail (printf "users.%s.password has more than 72 bytes: use passwordHash" $name) }}
{{- end }}
{{- $hash = dig $name "hash" "" $former }}
{{- if ne (dig $name "checksum" "" $former) (sha256sum (print $hash .)) }}
{{- $hash = bcrypt . }}
{{- end }}
{{- $_ := set $hashes $name (dict "hash" $hash "checksum" (sha256sum (print $hash .))) }}
{{- end }}
{{- $lines = append $lines (printf "%s:%s\n" $name $hash) }}
{{- end }}
{{- if $hashes }}
---
# No pod gets this Secret, because a checksum is quicker to guess than a hash. Helm's own Secret has the passwords anyway.
apiVersion: v1
kind: Secret
metadata:
  {{- include "brokerd.metadata" (list . "-hashes") | nindent 2 }}
data:
  hashes: {{ toJson $hashes | b64enc }}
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
