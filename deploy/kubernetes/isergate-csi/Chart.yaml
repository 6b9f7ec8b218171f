apiVersion: v2
name: isergate-csi
description: Persistent volumes on an isergate storage gateway, over iSER or iSCSI
kubeVersion: ">=1.31.0-0"
# "make dist" sets both.
version: 0.0.0
appVersion: 0.0.0
