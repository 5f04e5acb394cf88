{{- $name := include "millrace.name" . }}
{{- $seeds := list }}
{{- range until (int .Values.replicas) }}
{{- $seeds = append $seeds (printf "%s-%d.%s" $name . (include "millrace.domain" $)) }}
{{- end }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "millrace.labels" . | nindent 4 }}
data:
  # The seeds are not in the pods' template, so a change of their number restarts no broker. A broker with seeds never
  # founds a cluster alone, so a single one has none.
  seeds: {{ ternary (join "," $seeds) "" (gt (len $seeds) 1) | quote }}
  # The same keys in `config` override these.
  defaults: >-
    default.replication.factor={{ min 3 (len $seeds) }}
    {{- if eq (len $seeds) 2 }}
    offsets.topic.replication.factor=2
    transaction.state.log.replication.factor=2
    {{- end }}
    admin.host.names={{ $name }},{{ $service }},{{ $service }}.svc,{{ $service }}.svc.{{ .Values.clusterDomain }}
  millrace.toml: {{ include "millrace.toml" (dict "prefix" "" "keys" .Values.config) | toJson }}
