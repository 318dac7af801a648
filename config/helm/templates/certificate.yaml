{{- with .Values.tls.certManager.issuerRef -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "brokerd.metadata" (list $ "") | nindent 2 }}
spec:
  secretName: {{ include "brokerd.tlsSecret" $ }}
  issuerRef: {{ toJson . }}
  dnsNames: {{ $.Values.tls.certManager.dnsNames | default (list (printf "%s-mqtt.%s.svc" (include "brokerd.name" $) $.Release.Namespace)) | toJson }}
  # A handshake takes a quarter of the CPU time of RSA.
  privateKey: { algorithm: ECDSA, size: 256 }
{{- end }}
