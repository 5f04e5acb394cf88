{{- $name := include "millrace.name" . }}
# Gives each pod its name. Brokers become ready only after they have found each other, so unready pods are published.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-brokers
  labels: {{- include "millrace.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "millrace.selector" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092 }
    - { name: monitoring, port: 9640 }
    - { name: peer, port: 9792 }
---
# The bootstrap address of clients, which leads only to ready brokers.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "millrace.labels" . | nindent 4 }}
spec:
  selector: {{- include "millrace.selector" . | nindent 4 }}
  {{- if or .Values.dev .Values.security.brokerSecret }}
  # Up to release 0.1.3, a login of the console is valid on one broker.
  sessionAffinity: ClientIP
  {{- end }}
  ports:
    - { name: kafka, port: 9092 }
    {{- if or .Values.dev .Values.security.brokerSecret }}
    - { name: admin, port: 9644 }
    {{- end }}
    {{- if .Values.schemaRegistry }}
    - { name: registry, port: 8081 }
    {{- end }}
{{- with (.Values.external).address }}
{{- if not (contains "{id}" .) }}
{{- fail "external.address needs {id} for the number of the broker, since clients connect to each one" }}
{{- end }}
{{- $type := $.Values.external.type | default "LoadBalancer" }}
{{- range $id := until (int $.Values.replicas) }}
{{- $port := $.Values.external.address | replace "{id}" (toString $id) | splitList ":" | last | int }}
---
# Leads clients outside of Kubernetes to one broker, also while that catches up.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external-{{ $id }}
  labels: {{- include "millrace.labels" $ | nindent 4 }}
  annotations: {{ $.Values.external.annotations | default dict | toJson | replace "{id}" (toString $id) }}
spec:
  type: {{ $type }}
  publishNotReadyAddresses: true
  selector:
    {{- include "millrace.selector" $ | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ quote $id }}
  ports:
    - { name: kafka, port: {{ $port }}, targetPort: 9094{{ if eq $type "NodePort" }}, nodePort: {{ $port }}{{ end }} }
{{- end }}
{{- end }}
