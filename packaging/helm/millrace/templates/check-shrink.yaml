{{- $name := include "millrace.name" . }}
{{- $domain := include "millrace.domain" . }}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- $security := .Values.security }}
# Refuses an upgrade or a rollback with which a broker would not start, or which would take a needed broker away.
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
            # The ConfigMap still has the previous values.
            - { name: CONFIG, value: {{ include "millrace.toml" (dict "prefix" "" "keys" .Values.config) | replace "$" "$$" | toJson }} }
            - name: FLAGS
              value: {{ include "millrace.flags" . | replace "$(POD_NAME)" (print $name "-0") | replace "$(POD_INDEX)" "0" | fromYamlArray | join "\n" | toJson }}
            - { name: MILLRACE_JOIN, value: {{ include "millrace.seeds" . | quote }} }
            - { name: POD_NAME, value: {{ $name }}-0 }
            - { name: POD_INDEX, value: "0" }
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          resources: {{ .Values.hookResources | default (dict "requests" (dict "cpu" "10m" "memory" "32Mi")) | toJson }}
          volumeMounts:
            {{- if $security.brokerSecret }}
            - { name: client, mountPath: /etc/millrace-client, readOnly: true }
            - { name: secure, mountPath: /etc/millrace-secure, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- if $security.brokerSecret }}
        - name: client
          secret:
            secretName: {{ required "security.brokerSecret also needs security.clientSecret" $security.clientSecret | quote }}
            defaultMode: 0440
        - name: secure
          secret: { secretName: {{ $security.brokerSecret | quote }}, defaultMode: 0440 }
        {{- end }}
        {{- range .Values.extraVolumes }}
        {{- /* A claim may be bound to the node of a broker. */}}
        - {{ ternary (dict "name" .name "emptyDir" dict) . (hasKey . "persistentVolumeClaim") | toJson }}
        {{- end }}
