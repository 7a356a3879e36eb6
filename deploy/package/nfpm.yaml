# The deb and rpm packages. deploy/package/pack sets the variables.
name: tarn
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: admin
priority: optional
maintainer: tarn maintainers <tarn@localhost>
description: |
  share replication between ZFS storage hosts
  A control plane of a few nodes places the replicas of file shares, an agent on
  each storage host keeps them up to date and fails over without losing track of
  who may write. This package has both, as one program.
overrides:
  deb:
    depends:
      - systemd | systemd-standalone-sysusers
    recommends:
      - ca-certificates
    suggests:
      - zfsutils-linux
      - nfs-kernel-server | nfs-ganesha-vfs
      - glusterfs-server
      - nfs-ganesha-gluster
      - prometheus
  rpm:
    depends:
      - systemd
    suggests:
      - zfs
      - nfs-utils
rpm:
  buildhost: localhost
scripts:
  preinstall: deploy/package/preinst
  postinstall: deploy/package/postinst
  preremove: deploy/package/prerm
  postremove: deploy/package/postrm
contents:
  - {src: "${STAGE}", dst: /usr, type: tree, expand: true}
  - {dst: /etc/tarn, type: dir, file_info: {mode: 0755}}
  # Debian's zsh does not search /usr/share/zsh/site-functions.
  - {src: ../site-functions/_tarn, dst: /usr/share/zsh/vendor-completions/_tarn, type: symlink, packager: deb}
