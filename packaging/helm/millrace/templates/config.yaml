{{- $name := include "millrace.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "millrace.labels" . | nindent 4 }}
data:
  # The seeds are not in the pods' template, so a change of their number restarts no broker.
  seeds: {{ include "millrace.seeds" . | quote }}
  # The same keys in `config` override these.
  defaults: >-
    default.replication.factor={{ min 3 (int .Values.replicas) }}
    {{- if eq (int .Values.replicas) 2 }}
    offsets.topic.replication.factor=2
    transaction.state.log.replication.factor=2
    {{- end }}
    admin.host.names={{ $name }},{{ $service }},{{ $service }}.svc,{{ $service }}.svc.{{ .Values.clusterDomain }}
  millrace.toml: {{ include "millrace.toml" (dict "prefix" "" "keys" .Values.config) | toJson }}
