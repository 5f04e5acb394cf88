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
  # A login of the console is valid on one broker.
  sessionAffinity: ClientIP
  {{- end }}
  ports:
    - { name: kafka, port: 9092 }
    {{- if or .Values.dev .Values.security.brokerSecret }}
    - { name: admin, port: 9644 }
    {{- end }}
