{{/* The port of each kind of listener in the pod. It is fixed, so that another port of the service restarts nothing. */}}
{{- define "brokerd.listeners" -}}
tcp: { name: mqtt, port: 1883 }
tls: { name: mqtts, port: 8883 }
ws: { name: ws, port: 8083 }
wss: { name: wss, port: 8084 }
{{- end -}}

{{/* The keys that the chart sets. Addresses and names of a single pod are in its environment. */}}
{{- define "brokerd.chartKeys" -}}
{{- $config := .Values.config | default dict -}}
{{- $any := ternary "[::]" "0.0.0.0" (eq .Values.ipFamily "IPv6") -}}
node:
  data_dir: /var/lib/brokerd
  drain_on_stop: {{ int .Values.drainSeconds }}s
  reload_on_change: true
admin:
  listen: unix:/run/brokerd/admin.sock
persistence:
  backend: disk
auth:
  identities: true
  {{- if .Values.users }}
  password_file: /etc/brokerd/passwords
  {{- end }}
  {{- if .Values.acl }}
  acl_file: /etc/brokerd/acl.conf
  {{- end }}
authz:
  no_match: deny
cluster:
  secret_file: /etc/brokerd/cluster.secret
  discovery: kubernetes
  kubernetes:
    service: {{ include "brokerd.name" . | quote }}
    statefulset: {{ include "brokerd.name" . | quote }}
health:
  listen: "{{ $any }}:8081"
http:
  {{- if .Values.dashboard.service.enabled }}
  listen: "{{ $any }}:18083"
  behind_proxy: true
  {{- else }}
  listen: 127.0.0.1:18083
  {{- end }}
  {{- with .Values.dashboard.hosts }}
  hosts: {{ toJson . }}
  {{- end }}
listeners:
  {{- range $kind, $fixed := include "brokerd.listeners" . | fromYaml }}
  {{- if (get $.Values.listeners $kind).enabled }}
  {{ $kind }}:
    default:
      bind: "{{ $any }}:{{ $fixed.port }}"
      {{- if has $kind (list "tls" "wss") }}
      {{- if not (include "brokerd.tlsSecret" $) }}
      {{- fail (printf "listeners.%s needs a certificate: set tls.existingSecret or tls.certManager.issuerRef" $kind) }}
      {{- end }}
      certificate: /etc/brokerd-tls/tls.crt
      key: /etc/brokerd-tls/tls.key
      {{- end }}
  {{- if dig "listeners" $kind "default" "bind" false $config }}
  {{- fail (printf "config.listeners.%s.default.bind would not match the service: set listeners.%s.port instead" $kind $kind) }}
  {{- end }}
  {{- else if dig "listeners" $kind "default" false $config }}
  {{- fail (printf "config.listeners.%s.default is set, but that listener is off: set listeners.%s.enabled" $kind $kind) }}
  {{- end }}
  {{- end }}
{{- end -}}

{{/* A value in TOML. toToml would write the numbers of a values file as 1000.0. */}}
{{- define "brokerd.value" -}}
{{- $parts := list -}}
{{- if kindIs "map" . -}}
{{- range $key, $value := . -}}
{{- if not (kindIs "invalid" $value) }}{{ $parts = append $parts (printf "%s = %s" (toRawJson $key) (include "brokerd.value" $value)) }}{{ end -}}
{{- end -}}
{ {{ join ", " $parts }} }
{{- else if kindIs "slice" . -}}
{{- range . }}{{ $parts = append $parts (include "brokerd.value" .) }}{{ end -}}
[{{ join ", " $parts }}]
{{- else -}}
{{- toRawJson . -}}
{{- end -}}
{{- end -}}

{{/* Takes a prefix and a table. Writes one line for each key. */}}
{{- define "brokerd.lines" -}}
{{- $prefix := index . 0 -}}
{{- range $key, $value := index . 1 -}}
{{- if kindIs "map" $value -}}
{{- include "brokerd.lines" (list (printf "%s%s." $prefix $key) $value) -}}
{{- else if not (kindIs "invalid" $value) -}}
{{- printf "%s%s = %s\n" $prefix $key (include "brokerd.value" $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "brokerd.toml" -}}
{{- $keys := include "brokerd.chartKeys" . | fromYaml -}}
{{- if not $keys.listeners }}{{ fail "all listeners are off: set listeners.tcp.enabled or listeners.tls.enabled" }}{{ end -}}
{{- $given := dict "bridges" .Values.bridges "rules" .Values.rules -}}
{{- $keys = mergeOverwrite $keys (deepCopy $given) (deepCopy (.Values.config | default dict)) -}}
{{- range $name, $bridge := $keys.bridges -}}
{{- if and (not (regexMatch "(https?|postgres(ql)?|kafkas?)://" (toString $bridge.address))) (not $bridge.remote_clientid) -}}
{{- fail (printf "bridges.%s needs a remote_clientid, because any node may run the bridge" $name) -}}
{{- end -}}
{{- end -}}
{{- $text := include "brokerd.lines" (list "" $keys) -}}
{{- range regexFindAll "/etc/brokerd-secrets/[^/\"]+" $text -1 -}}
{{- if not (has (base .) ($.Values.extraSecrets | default list)) }}{{ fail (printf "%s is not mounted: add %s to extraSecrets" . (base .)) }}{{ end -}}
{{- end -}}
{{- $text -}}
{{- end -}}

{{/* Changes only with a key that needs a restart. */}}
{{- define "brokerd.restartChecksum" -}}
{{- $names := .Files.Get "generated/restart-keys.txt" | trim | replace "." "\\." | replace "\n" "|" -}}
{{- regexFindAll (printf "(?m)^(%s)[. ].*" $names) (include "brokerd.toml" .) -1 | join "\n" | sha256sum -}}
{{- end -}}
