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
          {{- include "brokerd.backupPod" (list . (.Files.Get "files/backup.sh" | trim)) | nindent 10 }}
---
# Most storage classes bind a claim only when a pod uses it. Without this job, `helm --wait` would wait for the first backup.
{{- $check := include "brokerd.backupPod" (list . "test -w /backup") }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* The pod of a job cannot be changed, so another pod needs another name. */}}
  {{- include "brokerd.metadata" (list . (printf "-volume-%s" (sha256sum $check | trunc 8))) | nindent 2 }}
spec:
  backoffLimit: 3
  template:
    spec:
      {{- $check | nindent 6 }}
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
