{{/* A pod with the volume of the backups. Takes the root and a script. */}}
{{- define "brokerd.backupPod" -}}
{{- $root := index . 0 -}}
{{- $script := index . 1 -}}
{{- $name := include "brokerd.name" $root -}}
{{- $backup := $root.Values.backup -}}
restartPolicy: Never
serviceAccountName: {{ $name }}-backup
automountServiceAccountToken: true
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with get $root.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
containers:
  - name: backup
    image: {{ quote $backup.image }}
    command:
      - sh
      - -c
      - |
        {{- $script | nindent 8 }}
    args: [backup.sh, {{ quote $name }}, /backup, {{ int $backup.keep | quote }}]
    env:
      - { name: HOME, value: /tmp }
    resources:
      {{- toYaml $backup.resources | nindent 6 }}
    securityContext:
      {{- include "brokerd.containerSecurity" $root | nindent 6 }}
    volumeMounts:
      - { name: backup, mountPath: /backup }
      - { name: tmp, mountPath: /tmp }
volumes:
  - name: backup
    persistentVolumeClaim: { claimName: {{ $backup.existingClaim | default (printf "%s-backup" $name) | quote }} }
  - name: tmp
    emptyDir: { sizeLimit: 64Mi }
{{- end -}}
