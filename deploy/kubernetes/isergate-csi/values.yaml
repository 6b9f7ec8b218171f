# docs/hosts/kubernetes.md describes the installation. Helm refuses unknown values.

# Required: the API addresses of all gateway nodes, such as https://gw1:8443.
api: []
# The Secret with the keys token, ca.pem and attach-key. Changes of the first two need no restart.
secretName: isergate-csi
# The prefix of the token's scope. Each installation needs its own.
prefix: k8s-
# How long a deleted volume can be undeleted. 0s purges it at once.
purgeAfter: 7d
# To install the chart again for another gateway, change this and the names of the classes.
driverName: csi.isergate.io
logLevel: info
# Let OpenShift choose the controller's user, and grant the node plugin the privileged SCC.
openshift: false
# Restart containers that stop answering. The sidecars then listen on ports 29800 to 29804 of their pod.
probes: true

image:
  # Required: where the image was pushed. "make dist" fills it in if REGISTRY is set.
  repository: ""
  # Default: the chart's version, with _ for +.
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
  # Use the class for snapshots that name none.
  default: false
  # Add a VolumeGroupSnapshotClass with the same name and default. Needs external-snapshotter 8.6
  # or later, with its group snapshot CRDs.
  groups: false
  # Tell backup programs which blocks have changed. Needs the CRD of external-snapshot-metadata 1.0
  # or later.
  metadata:
    enabled: false
    # A Secret with tls.crt and tls.key for RELEASE-snapshot-metadata.NAMESPACE.svc, and its
    # authority in PEM form. Default: the chart creates both, valid for ten years.
    tlsSecretName: ""
    caCert: ""

controller:
  replicas: 2
  # Serves isergate_csi_volume_problem at /metrics, without authentication. 0 is off.
  metricsPort: 0
  nodeSelector: {}
  tolerations: []
  # For each container.
  resources:
    requests: {cpu: 10m, memory: 32Mi}

node:
  # iser, tcp, or auto: a worker keeps the one that it has used, and a new one takes iSER if a trial succeeds.
  # A change moves the paths of attached volumes, one at a time.
  transport: auto
  kubeletDir: /var/lib/kubelet
  # Time between trims of a mounted file system. Default: 1d. 0s turns trimming off.
  trimInterval: ""
  # false if you configure multipathd yourself, as on Talos.
  configureMultipath: true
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
  snapshotMetadata: registry.k8s.io/sig-storage/csi-snapshot-metadata:v1.1.0
