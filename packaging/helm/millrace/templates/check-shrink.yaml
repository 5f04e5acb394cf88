{{- $name := include "millrace.name" . }}
{{- $domain := include "millrace.domain" . }}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- $security := .Values.security }}
# Refuses an upgrade or a rollback that would take the pod of a member away.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check-shrink
  labels: {{- include "millrace.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "millrace.labels" . | nindent 8 }}
    spec:
      {{- include "millrace.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check-shrink
          {{- include "millrace.container" . | nindent 10 }}
          args:
            - bash
            - -c
            - {{ .Files.Get "files/check-shrink.sh" | replace "$" "$$" | toJson }}
            - check-shrink
            - --bootstrap={{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9092
            {{- if $security.brokerSecret }}
            - --client-config=/etc/millrace-client/{{ $security.clientFile }}
            - --tls-ca=/etc/millrace-client/ca.pem
            {{- end }}
          env:
            - { name: REPLICAS, value: {{ quote .Values.replicas }} }
            - { name: FIRST_REMOVED, value: {{ printf "%s-%d.%s" $name (int .Values.replicas) $domain }} }
            - { name: SHRINKS, value: {{ gt (int $running) (int .Values.replicas) | quote }} }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
          {{- if $security.brokerSecret }}
          volumeMounts:
            - { name: client, mountPath: /etc/millrace-client, readOnly: true }
      volumes:
        - name: client
          secret:
            secretName: {{ required "security.brokerSecret also needs security.clientSecret" $security.clientSecret | quote }}
            defaultMode: 0440
          {{- end }}
