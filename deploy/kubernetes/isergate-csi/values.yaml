# docs/hosts/kubernetes.md describes these values.

# Required: the API addresses of all gateway nodes, such as https://gw1:8443.
api: []
# The Secret with the keys token, ca.pem and attach-key.
secretName: isergate-csi
# The prefix of the token's scope.
prefix: k8s-
# How long a deleted volume can be undeleted. 0s purges it at once.
purgeAfter: 7d
# Each release in a Kubernetes cluster needs its own.
driverName: csi.isergate.io
logLevel: info

image:
  # Required: where you pushed the image.
  repository: ""
  # Default: the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

storageClasses:
  - name: isergate
    default: false
    reclaimPolicy: Delete
    volumeBindingMode: WaitForFirstConsumer
    mountOptions: []
    parameters: {}

snapshots:
  # Needs the snapshot CRDs and controller.
  enabled: true
  className: isergate

controller:
  replicas: 2
  nodeSelector: {}
  tolerations: []
  # For each container.
  resources:
    requests: {cpu: 10m, memory: 32Mi}

node:
  # auto, iser or tcp.
  transport: auto
  kubeletDir: /var/lib/kubelet
  nodeSelector:
    kubernetes.io/os: linux
  tolerations:
    - operator: Exists
  resources:
    requests: {cpu: 10m, memory: 32Mi}

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.13.1
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
