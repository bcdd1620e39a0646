{{- include "rmd.validate" . }}
{{- $isCluster := include "rmd.isCluster" . }}
{{- /* An extra pod's error message shows this path. */}}
{{- $config := ternary "/etc/rm/config" "/etc/rm/only-pod-0-may-run" (not (not $isCluster)) }}
{{- $secrets := list }}
{{- if not .Values.insecure }}
{{- $secrets = ternary (list "member" "admin" "etcd") (list "member" "admin") (not (not $isCluster)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rmd.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name | quote }}
  # No pod is ready before etcd has a quorum.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "rmd.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "rmd.selector" . | fromYaml) (default dict .Values.podLabels) | toYaml | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: rmd
        # rmd reads the rules when it starts, so a change must restart the pods.
        rmd/rules-checksum: {{ include "rmd.rules" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # This covers rmd's drain timeout of 5 s, and then etcd's shutdown.
      terminationGracePeriodSeconds: 30
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if $isCluster }}
      {{- $members := dict "matchLabels" (include "rmd.selector" . | fromYaml) }}
      {{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $node | toYaml | nindent 12 }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: {{- toYaml $members | nindent 18 }}
            {{- if eq .Values.antiAffinity "preferred" }}
            - weight: 100
              podAffinityTerm: {{- toYaml $node | nindent 16 }}
            {{- end }}
      initContainers:
        - {{ include "rmd.etcd" . | indent 10 | trim }}
      {{- end }}
      containers:
        - name: rmd
          image: {{ .Values.image | quote }}
          command: [rmd]
          args:
            - --config={{ $config }}/$(POD_NAME).toml
            - --listen=0.0.0.0:7600
            - --http-monitoring=0.0.0.0:7681
            - --data-dir=/var/lib/rmd/rmd
            - --wait-if-empty
            - --lease={{ .Values.lease }}
            - {{ printf "--log=%s" .Values.log | quote }}
            {{- if $isCluster }}
            - --cluster={{ .Release.Name }}
            # Another pod's etcd would only add a timeout to the failover when that pod dies.
            - --coordinator=etcd=127.0.0.1:2379
            {{- end }}
            {{- if .Values.insecure }}
            - --insecure
            {{- else }}
            - --rules={{ $config }}/rules.toml
            - --tls-ca=/etc/rm/member/ca.crt
            - --tls-client-ca=/etc/rm/member/ca.crt
            - --tls-cert=/etc/rm/member/tls.crt
            - --tls-key=/etc/rm/member/tls.key
            {{- if $isCluster }}
            - --etcd-ca=/etc/rm/etcd/ca.crt
            - --etcd-cert=/etc/rm/etcd/tls.crt
            - --etcd-key=/etc/rm/etcd/tls.key
            {{- end }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # The remaining variables are for rmctl in `kubectl exec`. The flags override them.
            - {name: RM_ENDPOINTS, value: {{ include "rmd.endpoints" . | quote }}}
            {{- if not .Values.insecure }}
            - {name: RM_TLS_CA, value: /etc/rm/admin/ca.crt}
            - {name: RM_TLS_CERT, value: /etc/rm/admin/tls.crt}
            - {name: RM_TLS_KEY, value: /etc/rm/admin/tls.key}
            {{- end }}
          ports:
            - {name: rm, containerPort: 7600}
            - {name: monitoring, containerPort: 7681}
          startupProbe:
            httpGet: {path: /healthz, port: monitoring}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 300
          # /healthz does not depend on etcd, so an outage of etcd restarts no member.
          livenessProbe:
            httpGet: {path: /healthz, port: monitoring}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # Unlike /readyz, /routez passes while holders claim their locks after a restart.
          readinessProbe:
            httpGet: {path: /routez, port: monitoring}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "rmd.containerSecurity" . | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/rmd}
            - {name: config, mountPath: {{ $config }}, readOnly: true}
            {{- range $secrets }}
            - {name: {{ . }}-tls, mountPath: /etc/rm/{{ . }}, readOnly: true}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ .Release.Name | quote }}}}
        {{- range $secrets }}
        # The mode is 0440, in decimal.
        - {name: {{ . }}-tls, secret: {secretName: {{ $.Release.Name }}-{{ . }}-tls, defaultMode: 288}}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          # The API server rejects a change here, even from tools that only run `helm template`.
          rmd/fixed-values: {{ include "rmd.fixedValues" . | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
