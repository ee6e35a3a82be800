{{- if not (kindIs "bool" .Values.insecure) }}
{{- fail "insecure must be true or false, without quotes" }}
{{- end }}
{{- if eq .Values.insecure (not (empty .Values.tls.secretName)) }}
{{- fail "set either tls.secretName or insecure=true" }}
{{- end }}
{{- if or (lt (int .Values.founders) 1) (lt (int .Values.replicas) (int .Values.founders)) }}
{{- fail "founders must be between 1 and replicas" }}
{{- end }}
{{- $repository := required "image.repository must say where you have pushed the image" .Values.image.repository -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "flaredb.name" . }}
  labels: {{- include "flaredb.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "flaredb.name" . }}-nodes
  replicas: {{ .Values.replicas }}
  # No founder is ready before all founders run, so they must start together.
  podManagementPolicy: Parallel
  # Gives a restarted node time to catch up before an upgrade stops the next one.
  minReadySeconds: 30
  selector:
    matchLabels: {{- include "flaredb.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "flaredb.labels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 210 | int }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "flaredb.selector" . | nindent 18 }}
          {{- else if eq .Values.antiAffinity "preferred" }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "flaredb.selector" . | nindent 20 }}
          {{- else }}
          {{- fail "antiAffinity must be required or preferred" }}
          {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: flaredb
          image: "{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - start
            # The node must own its data directory, and the top of the volume belongs to root.
            - --data-dir=/var/lib/flaredb/data
            - --listen=0.0.0.0:26257
            - --sql-listen=0.0.0.0:5433
            - --http-listen=0.0.0.0:8080
            - --advertise=$(POD_NAME).{{ include "flaredb.domain" . }}:26257
            - --join={{ include "flaredb.join" . }}
            - --memory={{ include "flaredb.memory" . }}
            - --labels=host=$(MACHINE_NAME)
            {{- if .Values.insecure }}
            - --insecure
            {{- else }}
            - --certs-dir=/etc/flaredb/certs
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: MACHINE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          ports:
            - {name: sql, containerPort: 5433}
            - {name: http, containerPort: 8080}
            - {name: grpc, containerPort: 26257}
          # Both paths answer plain HTTP, also on a node with certificates.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/flaredb}
            - {name: tmp, mountPath: /tmp}
            {{- if not .Values.insecure }}
            - {name: certs, mountPath: /etc/flaredb/certs, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if not .Values.insecure }}
        - name: certs
          secret:
            secretName: {{ .Values.tls.secretName | quote }}
            defaultMode: 0440
            items:
              - {key: {{ .Values.tls.caKey | quote }}, path: ca.crt}
              - {key: {{ .Values.tls.certificateKey | quote }}, path: node.crt}
              - {key: {{ .Values.tls.privateKeyKey | quote }}, path: node.key}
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
