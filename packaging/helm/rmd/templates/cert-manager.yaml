{{- if .Values.certManager }}
{{- $name := include "rmd.name" $ }}
{{- $domain := include "rmd.domain" . }}
{{- $hosts := list }}
{{- range $index := until 3 }}
{{- $hosts = append $hosts (printf "%s-%d.%s" $name $index $domain) }}
{{- end }}
{{- $hosts = append $hosts $domain }}
{{- range $hosts }}
{{- $hosts = append $hosts (printf "%s.%s" . (default "cluster.local" $.Values.clusterDomain)) }}
{{- end }}
{{- $server := dict "dnsNames" $hosts "usages" (list "digital signature" "server auth" "client auth") }}
{{- $client := list "digital signature" "client auth" }}
{{- /* etcd has its own CA, because anyone who can write to etcd controls the membership. */}}
{{- $cas := dict "ca" (dict "member" $server "client" (dict "usages" $client) "admin" (dict "usages" $client)) }}
{{- if include "rmd.isCluster" . }}
{{- $_ := set $cas "etcd-ca" (dict "etcd" (merge (dict "ipAddresses" (list "127.0.0.1")) $server)) }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rmd.labels" . | nindent 4 }}
spec:
  selfSigned: {}
{{- range $ca, $certificates := $cas }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $ca }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "rmd.labels" $ | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }}-{{ $ca }}
  secretName: {{ $name }}-{{ $ca }}
  duration: 87600h
  # A new key would invalidate the certificates that are in use.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-{{ $ca }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "rmd.labels" $ | nindent 4 }}
spec:
  ca: {secretName: {{ $name }}-{{ $ca }}}
{{- range $role, $fields := $certificates }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $role }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "rmd.labels" $ | nindent 4 }}
spec:
  commonName: {{ $role }}
  secretName: {{ $name }}-{{ $role }}-tls
  duration: 8760h
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  issuerRef: {kind: Issuer, name: {{ $name }}-{{ $ca }}}
  {{- toYaml $fields | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
