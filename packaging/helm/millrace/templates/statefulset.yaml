{{- $name := include "millrace.name" . }}
{{- $secret := .Values.security.brokerSecret }}
{{- if and $secret .Values.dev }}
{{- fail "dev opens the console without a login, so it contradicts security.brokerSecret" }}
{{- end }}
{{- if and .Values.schemaRegistry (not $secret) (not .Values.dev) }}
{{- fail "schemaRegistry opens an HTTP port to other pods, so it needs security.brokerSecret or dev" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "millrace.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-brokers
  # No broker is ready without a majority, so they must start together. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "millrace.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "millrace.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ toJson .Values.config | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "millrace.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 120
      {{- with (.Values.serviceAccount).name | default (ternary $name "" (not (empty (.Values.serviceAccount).create))) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- if and .Values.rackLabel (not .Values.topologySpreadConstraints) }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ quote .Values.rackLabel }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "millrace.selector" . | nindent 14 }}
      {{- else }}
      topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "millrace.selector" . | nindent 20 }}
      {{- end }}
      containers:
        - name: broker
          {{- include "millrace.container" . | nindent 10 }}
          args:
            - serve
            - --config=/etc/millrace/millrace.toml
            {{- include "millrace.flags" . | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_INDEX
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: MILLRACE_JOIN
              valueFrom: { configMapKeyRef: { name: {{ $name }}, key: seeds } }
            - name: MILLRACE_DEFAULTS
              valueFrom: { configMapKeyRef: { name: {{ $name }}, key: defaults } }
            {{- with .Values.rackLabel }}
            - name: MILLRACE_BROKER_RACK
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['{{ . }}']" } }
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: monitoring, containerPort: 9640 }
            - { name: admin, containerPort: 9644 }
            - { name: peer, containerPort: 9792 }
            {{- if (.Values.external).address }}
            - { name: external, containerPort: 9094 }
            {{- end }}
            {{- if .Values.schemaRegistry }}
            - { name: registry, containerPort: 8081 }
            {{- end }}
          # A broker that waits for its seeds is alive. One that recovers its logs does not answer, and gets an hour.
          startupProbe:
            httpGet: { path: /health/live, port: monitoring }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: { path: /health/live, port: monitoring }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          # A broker that has started is ready when its replicas are in sync, so an update waits for that.
          readinessProbe:
            httpGet: { path: /health/ready, port: monitoring }
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/millrace }
            - { name: config, mountPath: /etc/millrace, readOnly: true }
            {{- if $secret }}
            - { name: secure, mountPath: /etc/millrace-secure, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
        - name: config
          configMap: { name: {{ $name }} }
        {{- if $secret }}
        - name: secure
          secret: { secretName: {{ $secret | quote }}, defaultMode: 0440 }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
