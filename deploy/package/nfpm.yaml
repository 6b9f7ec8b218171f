# Read by deploy/dist. "tree" is the content of the tarball, "manual" the documentation, and "package" is this directory.
name: isergate
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
section: admin
priority: optional
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |-
  iSCSI and iSER storage gateway backed by S3
  isergate serves block volumes over iSCSI and iSER. Writes go to a crash-safe
  journal on local disks, optionally replicated across a cluster, and are
  uploaded in order to an S3-compatible bucket.
overrides:
  deb:
    depends: [systemd, "${DEB_LIBC}"]
    recommends: [ca-certificates, "${RDMA_CORE}", "${DEB_RDMACM}", "${DEB_PROVIDERS}"]
    suggests: [qemu-utils, xz-utils]
  rpm:
    depends: [systemd, "${RPM_LIBC}"]
    # Here the providers are part of libibverbs, which librdmacm requires.
    recommends: [ca-certificates, "${RDMA_CORE}", "${RPM_RDMACM}"]
    suggests: [qemu-img, xz]
scripts:
  postinstall: package/postinstall
  preremove: package/preremove
  postremove: package/postremove
umask: 0o022
contents:
  - {src: tree/isergate, dst: /usr/bin/isergate}
  - {dst: /etc/isergate, type: dir}
  # postinstall copies the sample. As a conffile, which init replaces, it would make upgrades ask.
  - {src: tree/deploy/isergate.yaml, dst: /usr/share/isergate/isergate.yaml}
  # Up to 0.5.0 the rpm had this file. An upgrade would remove it if the new package did not list it.
  - {dst: /etc/isergate/isergate.yaml, type: ghost, packager: rpm, file_info: {mode: 0o644}}
  - {src: tree/deploy/systemd/isergate.service, dst: /usr/lib/systemd/system/isergate.service}
  - {src: tree/deploy/systemd/isergate.sysusers, dst: /usr/lib/sysusers.d/isergate.conf}
  - {src: tree/man/*, dst: /usr/share/man/man1/}
  - {src: tree/completions/isergate.bash, dst: /usr/share/bash-completion/completions/isergate}
  - {src: tree/completions/isergate.fish, dst: /usr/share/fish/vendor_completions.d/isergate.fish}
  - {src: tree/completions/isergate.zsh, dst: /usr/share/zsh/vendor-completions/_isergate, packager: deb}
  - {src: tree/completions/isergate.zsh, dst: /usr/share/zsh/site-functions/_isergate, packager: rpm}
  - {src: manual, dst: /usr/share/doc/isergate, type: tree}
  - {src: tree/THIRD-PARTY-LICENSES, dst: /usr/share/doc/isergate/THIRD-PARTY-LICENSES}
  - {src: tree/LICENSE, dst: /usr/share/licenses/isergate/LICENSE, type: license, packager: rpm}
  - {src: changelog.gz, dst: /usr/share/doc/isergate/changelog.gz, packager: deb}
  - {src: package/copyright, dst: /usr/share/doc/isergate/copyright, packager: deb}
  - {src: package/lintian-overrides, dst: /usr/share/lintian/overrides/isergate, packager: deb}
rpm:
  buildhost: localhost
