# The Proxmox VE plugin. Read by deploy/dist, like nfpm.yaml.
name: isergate-proxmox
arch: all
version: ${PACKAGE_VERSION}
version_schema: none
section: admin
priority: optional
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |-
  isergate storage plugin for Proxmox VE
  Stores each disk of a virtual machine or container as a volume of an isergate
  gateway, and attaches it over iSER or iSCSI.
depends:
  - libpve-storage-perl (>= 8.0.0)
  - perl (>= 5.36)
  - libio-socket-ssl-perl
  - libjson-perl
  - dmsetup
  - iproute2
  - multipath-tools
  - open-iscsi
scripts:
  postinstall: package/proxmox-postinstall
umask: 0o022
contents:
  - {src: proxmox/lib/Isergate/*.pm, dst: /usr/share/perl5/Isergate/}
  - {src: proxmox/lib/PVE/Storage/Custom/*.pm, dst: /usr/share/perl5/PVE/Storage/Custom/}
  - {src: proxmox/multipath.conf, dst: /etc/multipath/conf.d/isergate-proxmox.conf, type: config}
  - {src: tree/deploy/udev/99-isergate.rules, dst: /usr/lib/udev/rules.d/99-isergate.rules}
  - {src: proxmox/changelog.gz, dst: /usr/share/doc/isergate-proxmox/changelog.gz}
  - {src: package/copyright, dst: /usr/share/doc/isergate-proxmox/copyright}
deb:
  triggers:
    activate_noawait: [pve-api-updates] # Proxmox reloads its daemons
