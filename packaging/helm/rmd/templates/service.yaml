apiVersion: v1
kind: Service
metadata:
  name: {{ include "rmd.name" $ | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rmd.labels" . | nindent 4 }}
spec:
  # Holders must reach a restarted server to keep their locks, and etcd must reach its peers,
  # before the pods are ready.
  publishNotReadyAddresses: true
  {{- if include "rmd.isCluster" . }}
  clusterIP: None
  selector: {{- include "rmd.selector" . | nindent 4 }}
  {{- else }}
  # The cluster IP outlives the pod, so holders need not wait for DNS caches to expire.
  selector:
    {{- include "rmd.selector" . | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "rmd.name" $ }}-0
  {{- end }}
  ports:
    - {name: rm, port: 7600, appProtocol: tcp}
    {{- if include "rmd.isCluster" . }}
    # A service mesh protects only the declared ports.
    - {name: etcd-peer, port: 2380, appProtocol: tcp}
    {{- end }}
