{{/* `helm upgrade --reuse-values` drops the defaults of a newer chart, so a value of a later release may be missing. */}}

{{/* The name leaves room for the longest suffix, since a label has at most 63 characters. */}}
{{- define "millrace.name" -}}
{{- $name := ternary .Release.Name (printf "%s-millrace" .Release.Name) (contains "millrace" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{- define "millrace.selector" -}}
app.kubernetes.io/name: millrace
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: broker
{{- end }}

{{- define "millrace.labels" -}}
app.kubernetes.io/name: millrace
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "millrace.domain" -}}
{{ include "millrace.name" . }}-brokers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The fields that all pods have in common. */}}
{{- define "millrace.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The fields that all containers have in common. */}}
{{- define "millrace.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toString) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/*
The lines of the TOML file for the map `keys`, whose names follow `prefix`. `--set config.a.b=1` gives nested maps.
JSON is valid TOML for these values, and writes large numbers without an exponent.
*/}}
{{- define "millrace.toml" -}}
{{- range $key, $value := .keys }}
{{- if kindIs "map" $value }}
{{- include "millrace.toml" (dict "prefix" (print $.prefix $key ".") "keys" $value) }}
{{- else }}
{{ print $.prefix $key | toJson }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The flags of `millrace serve` as a YAML list, without the file. The check before an upgrade uses them too. */}}
{{- define "millrace.flags" -}}
{{- $host := printf "$(POD_NAME).%s" (include "millrace.domain" .) }}
{{- $secret := .Values.security.brokerSecret }}
{{- $every := ternary "[::]" "0.0.0.0" (not (empty .Values.ipv6)) }}
{{- /* The root of a volume may hold other files, such as lost+found. */ -}}
- --data-dir=/var/lib/millrace/data
- --broker-id=$(POD_INDEX)
- --listen=:9092
{{- if not (.Values.external).address }}
- --advertise={{ $host }}:9092
{{- else }}
{{- $inside := ternary "SASL_SSL" "PLAINTEXT" (not (empty $secret)) }}
- --advertise={{ $inside }}://{{ $host }}:9092
- --listen=EXTERNAL://:9094
- {{ printf "--advertise=EXTERNAL://%s" (replace "{id}" "$(POD_INDEX)" .Values.external.address) | quote }}
- --set=listener.security.protocol.map=EXTERNAL:{{ $inside }}
{{- end }}
- --peer=:9792
- --set=advertised.peer.listener={{ $host }}
- --set=monitoring.listener=:9640
{{- if (.Values.monitoring).showNames }}
- --set=monitoring.show.names=true
{{- end }}
{{- if .Values.schemaRegistry }}
- "--set=schema.registry.listener={{ $every }}:8081"
{{- end }}
{{- if $secret }}
- --secure=/etc/millrace-secure
{{- else if .Values.dev }}
- --dev
{{- end }}
{{- if or $secret (and .Values.dev .Values.ipv6) }}
- "--admin={{ $every }}:9644"
{{- end }}
{{- end }}

{{/* The peer addresses of all pods. A broker with seeds never founds a cluster alone, so a single one has none. */}}
{{- define "millrace.seeds" -}}
{{- $seeds := list }}
{{- range until (int .Values.replicas) }}
{{- $seeds = append $seeds (printf "%s-%d.%s" (include "millrace.name" $) . (include "millrace.domain" $)) }}
{{- end }}
{{- ternary (join "," $seeds) "" (gt (len $seeds) 1) }}
{{- end }}
