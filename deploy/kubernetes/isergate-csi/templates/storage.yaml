apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driverName }}
  labels:
    {{- include "isergate.labels" . | nindent 4 }}
spec:
  attachRequired: true
  storageCapacity: true
  fsGroupPolicy: File
{{- range .Values.storageClasses }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name | quote }}
  labels:
    {{- include "isergate.labels" $ | nindent 4 }}
  {{- if .default }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: {{ $.Values.driverName }}
allowVolumeExpansion: true
reclaimPolicy: {{ .reclaimPolicy | default "Delete" }}
volumeBindingMode: {{ .volumeBindingMode | default "WaitForFirstConsumer" }}
mountOptions: {{ toJson (.mountOptions | default list) }}
parameters:
  {{- range $key, $value := .parameters }}
  {{ quote $key }}: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
  {{- end }}
{{- end }}
{{- if .Values.snapshots.enabled }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.snapshots.className | quote }}
  labels:
    {{- include "isergate.labels" . | nindent 4 }}
  {{- if .Values.snapshots.default }}
  annotations:
    snapshot.storage.kubernetes.io/is-default-class: "true"
  {{- end }}
driver: {{ .Values.driverName }}
deletionPolicy: Delete
{{- else if or .Values.snapshots.groups (.Values.snapshots.metadata).enabled }}
{{- fail "snapshots.groups and snapshots.metadata need snapshots.enabled" }}
{{- end }}
{{- if .Values.snapshots.groups }}
---
apiVersion: groupsnapshot.storage.k8s.io/v1
kind: VolumeGroupSnapshotClass
metadata:
  name: {{ .Values.snapshots.className | quote }}
  labels:
    {{- include "isergate.labels" . | nindent 4 }}
  {{- if .Values.snapshots.default }}
  annotations:
    groupsnapshot.storage.kubernetes.io/is-default-class: "true"
  {{- end }}
driver: {{ .Values.driverName }}
deletionPolicy: Delete
{{- end }}
