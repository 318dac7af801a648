{{- if .Values.backup.enabled -}}
{{- $name := include "brokerd.name" . -}}
{{- $backup := .Values.backup -}}
{{- $pods := list -}}
{{- range until (max 3 .Values.replicaCount | int) }}{{ $pods = append $pods (printf "%s-%d" $name .) }}{{ end -}}
{{- $find := dict "apiGroups" (list "") "resources" (list "pods") "verbs" (list "get" "list") -}}
{{- $exec := dict "apiGroups" (list "") "resources" (list "pods/exec") "resourceNames" $pods "verbs" (list "get" "create") -}}
{{ include "brokerd.account" (list . "-backup" (list $find $exec)) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "brokerd.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs must not prevent the next one.
      activeDeadlineSeconds: 21600
      template:
        spec:
          restartPolicy: Never
          serviceAccountName: {{ $name }}-backup
          automountServiceAccountToken: true
          securityContext:
            {{- toYaml .Values.podSecurityContext | nindent 12 }}
          {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
          {{- with get $.Values $key }}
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
                  {{- .Files.Get "files/backup.sh" | trim | nindent 18 }}
              args: [backup.sh, {{ quote $name }}, /backup, {{ int $backup.keep | quote }}]
              env:
                - { name: HOME, value: /tmp }
              resources:
                {{- toYaml $backup.resources | nindent 16 }}
              securityContext:
                {{- include "brokerd.containerSecurity" . | nindent 16 }}
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - name: backup
              persistentVolumeClaim: { claimName: {{ $backup.existingClaim | default (printf "%s-backup" $name) | quote }} }
            - name: tmp
              emptyDir: { sizeLimit: 64Mi }
{{- if not $backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "brokerd.metadata" (list . "-backup") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: { storage: {{ $backup.size }} }
{{- end }}
{{- end }}
