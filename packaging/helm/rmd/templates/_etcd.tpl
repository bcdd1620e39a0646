{{/*
The etcd image. etcd cannot return to an earlier minor version, so an installation that got 3.6 from
version 0.1.1 of this chart keeps it.
*/}}
{{- define "rmd.etcdImage" -}}
{{- $image := .Values.etcd.image }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "rmd.name" .) }}
{{- $pod := lookup "v1" "Pod" .Release.Namespace (printf "%s-0" (include "rmd.name" .)) }}
{{- range dig "spec" "initContainers" list (dig "spec" "template" $pod $set) }}
{{- if and (eq .name "etcd") (regexMatch ":v?3\\.5\\." $image) (regexMatch ":v?3\\.[6-9]\\." .image) }}
{{- $image = .image }}
{{- end }}
{{- end }}
{{- $image }}
{{- end }}

{{/* The etcd container. As a sidecar, it keeps running until rmd has handed over its locks. */}}
{{- define "rmd.etcd" -}}
{{- $scheme := ternary "http" "https" (not (not .Values.insecure)) }}
{{- $domain := include "rmd.domain" . }}
{{- $image := include "rmd.etcdImage" . }}
{{- $generation := "" }}
{{- with .Values.etcd.generation }}
{{- $generation = printf "-%d" (int .) }}
{{- end }}
{{- $peers := list }}
{{- range $index := until 3 }}
{{- $pod := printf "%s-%d" (include "rmd.name" $) $index }}
{{- $peers = append $peers (printf "%s=%s://%s.%s:2380" $pod $scheme $pod $domain) }}
{{- end -}}
name: etcd
image: {{ $image | quote }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
restartPolicy: Always
command: [etcd]
args:
  - --name=$(POD_NAME)
  - --data-dir=/var/lib/rmd/etcd{{ $generation }}
  - --auto-compaction-retention=1h
  - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
  - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
  - --listen-metrics-urls=http://0.0.0.0:2381
  - --advertise-client-urls={{ $scheme }}://$(POD_NAME).{{ $domain }}:2379
  - --initial-advertise-peer-urls={{ $scheme }}://$(POD_NAME).{{ $domain }}:2380
  - --initial-cluster={{ join "," $peers }}
  - --initial-cluster-token={{ $domain }}{{ $generation }}
  {{- if not .Values.insecure }}
  - --client-cert-auth
  - --trusted-ca-file=/etc/rm/etcd/ca.crt
  - --cert-file=/etc/rm/etcd/tls.crt
  - --key-file=/etc/rm/etcd/tls.key
  - --peer-client-cert-auth
  - --peer-trusted-ca-file=/etc/rm/etcd/ca.crt
  - --peer-cert-file=/etc/rm/etcd/tls.crt
  - --peer-key-file=/etc/rm/etcd/tls.key
  # Otherwise, peers reject a new pod until DNS has its address. A pod that has lost its volume
  # would then take their silence for a new cluster. The CA signs only the members' certificate.
  - --{{ if not (regexMatch ":v?3\\.([7-9]|[1-9][0-9])\\." $image) }}experimental-{{ end }}peer-skip-client-san-verification
  {{- end }}
  {{- include "rmd.items" .Values.etcd.extraArgs | indent 2 }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: ETCD_INITIAL_CLUSTER_STATE
    valueFrom: {configMapKeyRef: {name: {{ include "rmd.name" $ | quote }}, key: etcd-cluster-state}}
  # The remaining variables are for `kubectl exec`.
  - {name: ETCDCTL_ENDPOINTS, value: "{{ $scheme }}://127.0.0.1:2379"}
  {{- if not .Values.insecure }}
  - {name: ETCDCTL_CACERT, value: /etc/rm/etcd/ca.crt}
  - {name: ETCDCTL_CERT, value: /etc/rm/etcd/tls.crt}
  - {name: ETCDCTL_KEY, value: /etc/rm/etcd/tls.key}
  {{- end }}
  {{- include "rmd.items" .Values.etcd.extraEnv | indent 2 }}
ports:
  - {name: etcd-client, containerPort: 2379}
  - {name: etcd-peer, containerPort: 2380}
  - {name: etcd-metrics, containerPort: 2381}
# rmd starts when this probe passes. A member takes over locks as soon as it joins, and holders
# that cannot reach it lose them, so the delay lets the pod's old address expire from DNS caches.
startupProbe:
  tcpSocket: {port: etcd-metrics}
  initialDelaySeconds: {{ .Values.dnsCacheSeconds }}
  periodSeconds: 1
  failureThreshold: 600
# A rollout or an eviction must not stop the next pod until this server is back in the quorum.
readinessProbe:
  httpGet: {path: /health, port: etcd-metrics}
  periodSeconds: 2
  timeoutSeconds: 5
resources: {{- toYaml .Values.etcd.resources | nindent 2 }}
securityContext: {{- include "rmd.containerSecurity" . | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
volumeMounts:
  - {name: data, mountPath: /var/lib/rmd}
  {{- if not .Values.insecure }}
  - {name: etcd-tls, mountPath: /etc/rm/etcd, readOnly: true}
  {{- end }}
{{- end }}
