apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  namespace: {{ .Release.Namespace }}
  labels: &labels
    {{- include "isergate.labels" . | nindent 4 }}
    app.kubernetes.io/component: controller
spec:
  replicas: {{ .Values.controller.replicas }}
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      priorityClassName: system-cluster-critical
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.controller.nodeSelector }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: *labels
      securityContext:
        runAsNonRoot: true
        {{- if not .Values.openshift }}
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: driver
          {{- include "isergate.image" . | nindent 10 }}
          args:
            - controller
            - --socket=/csi/csi.sock
            - --driver-name={{ .Values.driverName }}
            - --api={{ required "set api to the API addresses of the gateway's nodes" (join "," .Values.api) }}
            - --token-file=/etc/isergate/token
            - --ca-file=/etc/isergate/ca.pem
            - --attach-key-file=/etc/isergate/attach-key
            - --prefix={{ .Values.prefix }}
            - --purge-after={{ .Values.purgeAfter }}
          {{- if ne .Values.node.transport "auto" }}
            - --transport={{ .Values.node.transport }}
          {{- end }}
            - --log-level={{ .Values.logLevel }}
          {{- with .Values.controller.metricsPort }}
            - --metrics-listen=:{{ . }}
          ports: [{name: metrics, containerPort: {{ . }}}]
          {{- end }}
          {{- include "isergate.probes" (list . "--socket=/csi/csi.sock") | nindent 10 }}
          {{- include "isergate.controllerContainer" . | nindent 10 }}
            - {name: secret, mountPath: /etc/isergate, readOnly: true}
        - name: csi-provisioner
          image: {{ .Values.sidecars.provisioner }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --leader-election-namespace={{ .Release.Namespace }}
            - --timeout=15m # a clone waits until its origin is in the bucket
            - --default-fstype=ext4
            - --extra-create-metadata
            - --enable-capacity
            - --capacity-ownerref-level=2
          {{- if .Values.probes }}
          {{- include "isergate.sidecarProbe" 29800 | nindent 10 }}
          {{- end }}
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          {{- include "isergate.controllerContainer" . | nindent 10 }}
        {{- range $i, $name := list "attacher" "resizer" "snapshotter" }}
        {{- if or (ne $name "snapshotter") $.Values.snapshots.enabled }}
        - name: csi-{{ $name }}
          image: {{ get $.Values.sidecars $name }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --leader-election-namespace={{ $.Release.Namespace }}
            - --timeout=1m
            {{- if eq $name "resizer" }}
            - --handle-volume-inuse-error=false
            {{- else if eq $name "snapshotter" }}
            - --feature-gates=CSIVolumeGroupSnapshot={{ $.Values.snapshots.groups | default false }}
            {{- if $.Values.snapshots.groups }}
            - --resync-period=20s # otherwise a group's members may stay unready for 15 minutes after their upload
            {{- end }}
            {{- end }}
          {{- if $.Values.probes }}
          {{- include "isergate.sidecarProbe" (add 29801 $i) | nindent 10 }}
          {{- end }}
          {{- include "isergate.controllerContainer" $ | nindent 10 }}
        {{- end }}
        {{- end }}
        {{- if (.Values.snapshots.metadata).enabled }}
        - name: csi-snapshot-metadata
          image: {{ required "set sidecars.snapshotMetadata, or upgrade with --reset-then-reuse-values" .Values.sidecars.snapshotMetadata }}
          args:
            - --csi-address=/csi/csi.sock
            - --port=50051
            - --tls-cert=/etc/tls/tls.crt
            - --tls-key=/etc/tls/tls.key
            - --http-endpoint=:29804
          ports: [{name: changed-blocks, containerPort: 50051}]
          {{- if .Values.probes }}
          readinessProbe: {httpGet: {path: /health, port: 29804}, timeoutSeconds: 10}
          livenessProbe: {httpGet: {path: /health, port: 29804}, timeoutSeconds: 10, periodSeconds: 30, failureThreshold: 5}
          {{- end }}
          {{- include "isergate.controllerContainer" . | nindent 10 }}
            - {name: tls, mountPath: /etc/tls, readOnly: true}
        {{- end }}
      volumes:
        - name: socket
          emptyDir: {}
        - name: secret
          secret:
            secretName: {{ .Values.secretName }}
        {{- if (.Values.snapshots.metadata).enabled }}
        - name: tls
          secret:
            secretName: {{ .Values.snapshots.metadata.tlsSecretName | default (printf "%s-snapshot-metadata" .Release.Name) | quote }}
        {{- end }}
