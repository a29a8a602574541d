# Describes the Debian package and the RPM. `build` sets the variables, and fills the directory `root` with `install`.
name: ferrokeeper
version: ${VERSION}
arch: ${ARCHITECTURE}
maintainer: The Ferrokeeper authors <maintainers@ferrokeeper.invalid>
license: Apache-2.0
section: net
priority: optional
description: |-
  a drop-in replacement for the Apache ZooKeeper server
  Serves ZooKeeper's clients, joins ensembles of ZooKeeper, and takes over its data; with a client, backups
  and a systemd unit.

contents:
  - {src: root/usr/, dst: /usr}
  - {src: root/lib/, dst: /lib, type: tree, packager: deb}
  - {src: root/etc/, dst: /etc, type: config|noreplace}
  # rpm removes only the directories that a package lists. No package lists /var/lib/ferrokeeper, so the data stays.
  - {dst: /usr/lib/ferrokeeper, type: dir}
  - {dst: /usr/lib/ferrokeeper/bin, type: dir}
  - {dst: /usr/share/ferrokeeper, type: dir}
  - {dst: /usr/share/ferrokeeper/bin, type: dir}
  - {dst: /usr/share/doc/ferrokeeper, type: dir}

scripts:
  postinstall: postinstall
  preremove: preremove
  postremove: postremove

overrides:
  deb:
    depends:
      - libc6 (>= ${GLIBC})
      - ${LIBSTDCXX}
      - passwd
    suggests: [libgssapi-krb5-2, prometheus-node-exporter, rclone]
  rpm:
    depends:
      - glibc >= ${GLIBC}
      - ${LIBSTDCXX}
      # What the scripts call. Distributions differ in the names of these packages.
      - /bin/bash
      - /usr/bin/awk
      - /usr/bin/find
      - /usr/bin/flock
      - /usr/bin/grep
      - /usr/bin/sed
      - /usr/sbin/useradd
    suggests: [krb5-libs, rclone]

rpm:
  # The default would be the name of the machine that builds.
  buildhost: localhost
