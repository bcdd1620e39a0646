{{/* The template of the members' pods. */}}
{{- define "rmd.pod" -}}
{{- $isCluster := include "rmd.isCluster" . }}
{{- /* An extra pod's error message shows this path. */}}
{{- $config := ternary "/etc/rm/config" "/etc/rm/only-pod-0-may-run" (not (not $isCluster)) }}
{{- $secrets := list }}
{{- if not .Values.insecure }}
{{- $secrets = ternary (list "member" "admin" "etcd") (list "member" "admin") (not (not $isCluster)) }}
{{- end -}}
metadata:
  labels: {{- merge (include "rmd.selector" . | fromYaml) (default dict .Values.podLabels) (default dict .Values.labels) | toYaml | nindent 4 }}
  annotations:
    kubectl.kubernetes.io/default-container: rmd
    # rmd reads the rules when it starts, so a change must restart the pods.
    rmd/rules-checksum: {{ include "rmd.rules" . | sha256sum | quote }}
    {{- with .Values.lockTypes }}
    rmd/lock-types-checksum: {{ sha256sum . | quote }}
    {{- end }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  # This covers rmd's drain timeout of 5 s, and then etcd's shutdown.
  terminationGracePeriodSeconds: 30
  securityContext: {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" "topologySpreadConstraints" }}
  {{- with get $.Values $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- $affinity := default dict .Values.affinity }}
  {{- if or $isCluster $affinity }}
  affinity:
    {{- range $kind, $rules := $affinity }}
    {{ $kind }}: {{ toJson $rules }}
    {{- end }}
  {{- end }}
  {{- if $isCluster }}
  {{- $members := dict "matchLabels" (include "rmd.selector" . | fromYaml) }}
  {{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $members }}
    {{- if not $affinity.podAntiAffinity }}
    podAntiAffinity:
      {{- if eq .Values.antiAffinity "required" }}
      requiredDuringSchedulingIgnoredDuringExecution: {{- list $node | toYaml | nindent 8 }}
      {{- end }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: topology.kubernetes.io/zone
            labelSelector: {{- toYaml $members | nindent 14 }}
        {{- if eq .Values.antiAffinity "preferred" }}
        - weight: 100
          podAffinityTerm: {{- toYaml $node | nindent 12 }}
        {{- end }}
    {{- end }}
  initContainers:
    - {{ include "rmd.etcd" . | indent 6 | trim }}
  {{- end }}
  containers:
    - name: rmd
      image: {{ include "rmd.image" . | quote }}
      {{- with .Values.imagePullPolicy }}
      imagePullPolicy: {{ . }}
      {{- end }}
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
        - --cluster={{ include "rmd.name" $ }}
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
        {{- if .Values.lockTypes }}
        - --lock-types={{ $config }}/lock-types.toml
        {{- end }}
        {{- include "rmd.items" .Values.extraArgs | indent 8 }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        # An address record would not outlast the pod. rmd keeps none in its data directory.
        - {name: XDG_STATE_HOME, value: /var/lib/rmd/rmd}
        # The remaining variables are for rmctl in `kubectl exec`. The flags override them.
        - {name: RM_ENDPOINTS, value: {{ include "rmd.endpoints" . | quote }}}
        {{- if not .Values.insecure }}
        - {name: RM_TLS_CA, value: /etc/rm/admin/ca.crt}
        - {name: RM_TLS_CERT, value: /etc/rm/admin/tls.crt}
        - {name: RM_TLS_KEY, value: /etc/rm/admin/tls.key}
        {{- end }}
        {{- include "rmd.items" .Values.extraEnv | indent 8 }}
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
      resources: {{- toYaml .Values.resources | nindent 8 }}
      securityContext: {{- include "rmd.containerSecurity" . | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: data, mountPath: /var/lib/rmd}
        - {name: config, mountPath: {{ $config }}, readOnly: true}
        {{- range $secrets }}
        - {name: {{ . }}-tls, mountPath: /etc/rm/{{ . }}, readOnly: true}
        {{- end }}
        {{- include "rmd.items" .Values.extraVolumeMounts | indent 8 }}
  volumes:
    - {name: config, configMap: {name: {{ include "rmd.name" $ | quote }}}}
    {{- range $secrets }}
    # The mode is 0440, in decimal.
    - {name: {{ . }}-tls, secret: {secretName: {{ include "rmd.name" $ }}-{{ . }}-tls, defaultMode: 288}}
    {{- end }}
    {{- include "rmd.items" .Values.extraVolumes | indent 4 }}
{{- end }}
