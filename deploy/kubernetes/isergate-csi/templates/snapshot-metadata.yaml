{{- if (.Values.snapshots.metadata).enabled }}
{{- $name := printf "%s-snapshot-metadata" .Release.Name }}
{{- $host := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $ca := .Values.snapshots.metadata.caCert | default "" | b64enc }}
{{- if ne (empty $ca) (empty .Values.snapshots.metadata.tlsSecretName) }}
{{- fail "set both snapshots.metadata.tlsSecretName and snapshots.metadata.caCert, or neither" }}
{{- end }}
{{- if not $ca }}
{{- /* An upgrade keeps the certificate. */}}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
{{- $authority := genCA "isergate-csi" 3650 }}
{{- $cert := genSignedCert "snapshot-metadata" nil (list $host) 3650 $authority }}
{{- $data = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) }}
{{- end }}
{{- $ca = get $data "ca.crt" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "isergate.labels" . | nindent 4 }}
type: kubernetes.io/tls
data: {{ toJson $data }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "isergate.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "isergate.labels" . | nindent 4 }}
    app.kubernetes.io/component: controller
  ports: [{name: grpc, port: 6443, targetPort: changed-blocks}]
---
# Backup programs find the service by the driver's name.
apiVersion: cbt.storage.k8s.io/v1beta1
kind: SnapshotMetadataService
metadata:
  name: {{ .Values.driverName }}
  labels:
    {{- include "isergate.labels" . | nindent 4 }}
spec:
  address: {{ $host }}:6443
  audience: {{ $host }}
  caCert: {{ $ca }}
{{- end }}
