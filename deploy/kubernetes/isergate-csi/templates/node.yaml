{{- $socket := printf "--socket=%s/plugins/%s/csi.sock" .Values.node.kubeletDir .Values.driverName -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  namespace: {{ .Release.Namespace }}
  labels: &labels
    {{- include "isergate.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      # The plugin runs the host's programs, which talk to iscsid, multipathd and udev.
      hostNetwork: true
      hostPID: true
      hostIPC: true
      {{- if .Values.openshift }}
      serviceAccountName: {{ .Release.Name }}-node
      # The API server fills in this alias. Unless Helm owns it, it outlives a rollback.
      serviceAccount: {{ .Release.Name }}-node
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      priorityClassName: system-node-critical
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.node.nodeSelector }}
      tolerations: {{ toJson .Values.node.tolerations }}
      containers:
        - name: driver
          {{- include "isergate.image" . | nindent 10 }}
          args:
            - node
            - --host-root=/host
            - {{ $socket }}
            - --registry-dir={{ .Values.node.kubeletDir }}/plugins_registry
            - --driver-name={{ .Values.driverName }}
            - --transport={{ .Values.node.transport }}
            - --attach-key-file=/etc/isergate/attach-key
            - --log-level={{ .Values.logLevel }}
            {{- /* Both values are absent after "helm upgrade --reuse-values". */}}
            {{- if eq (toString .Values.node.configureMultipath) "false" }}
            - --configure-multipath=false
            {{- end }}
            {{- with .Values.node.trimInterval }}
            - --trim-interval={{ . }}
            {{- end }}
          {{- include "isergate.probes" (list . "--host-root=/host" $socket) | nindent 10 }}
          resources: {{ toJson .Values.node.resources }}
          securityContext:
            privileged: true
          volumeMounts:
            - {name: host, mountPath: /host, mountPropagation: Bidirectional}
            - {name: secret, mountPath: /etc/isergate, readOnly: true}
      volumes:
        - name: host
          hostPath: {path: /, type: Directory}
        - name: secret
          secret:
            secretName: {{ .Values.secretName }}
            items:
              - {key: attach-key, path: attach-key}
