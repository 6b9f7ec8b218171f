{{- define "isergate.image" -}}
image: {{ printf "%s:%s" (required "set image.repository to where you pushed the image" .Values.image.repository) (.Values.image.tag | default (.Chart.AppVersion | replace "+" "_") | toString) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "isergate.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* What all containers of the controller have in common. */}}
{{- define "isergate.controllerContainer" -}}
resources: {{ toJson .Values.controller.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: socket, mountPath: /csi}
{{- end }}

{{/*
The driver's probes, given the root context and the probe's arguments. An image.tag may hold on to
0.3, which has no such command.
*/}}
{{- define "isergate.probes" -}}
{{- $values := (first .).Values }}
{{- if and $values.probes (not (regexMatch "^v?0\\.3(\\.|$)" (toString $values.image.tag))) }}
{{- $command := concat (list "/isergate-csi" "probe") (rest .) | toJson -}}
startupProbe: {exec: {command: {{ $command }}}, timeoutSeconds: 30, periodSeconds: 5, failureThreshold: 60}
livenessProbe: {exec: {command: {{ $command }}}, timeoutSeconds: 30, periodSeconds: 60, failureThreshold: 3}
{{- end }}
{{- end }}

{{/* A sidecar's last argument and its probe, given a port. It restarts a leader that cannot renew its lease. */}}
{{- define "isergate.sidecarProbe" }}
  - --http-endpoint=:{{ . }}
livenessProbe: {httpGet: {path: /healthz/leader-election, port: {{ . }}}, timeoutSeconds: 10, periodSeconds: 30, failureThreshold: 5}
{{- end }}
