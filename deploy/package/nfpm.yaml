# The .deb and the .rpm. scripts/dist.sh runs nfpm in a directory that holds the files, with these
# variables set. No package owns /var/lib/redoubt, so none removes it: systemd makes it.
name: redoubt
version: ${VERSION}
arch: ${ARCH}
section: database
maintainer: The Redoubt maintainers <maintainers@redoubt.invalid>
homepage: https://github.com/redoubtdb/redoubt
license: Apache-2.0
description: |-
  strongly consistent Redis Cluster
  Clients see a Redis Cluster, or a single Redis. Each master and its replicas
  are a Raft group, so no failover loses an acknowledged write.
umask: 0o022
contents:
  - {src: bin/*, dst: /usr/bin/}
  - {src: systemd/*, dst: /usr/lib/systemd/system/}
  - {src: man/*, dst: /usr/share/man/man1/}
  - {src: completion/bash, dst: /usr/share/bash-completion/completions/redoubt-cluster}
  - {src: completion/fish, dst: /usr/share/fish/vendor_completions.d/redoubt-cluster.fish}
  - {src: completion/zsh, dst: /usr/share/zsh/vendor-completions/_redoubt-cluster, packager: deb}
  - {src: completion/zsh, dst: /usr/share/zsh/site-functions/_redoubt-cluster, packager: rpm}
  - {src: doc, dst: /usr/share/doc/redoubt, type: tree}
  # The files hold the password, and the node replaces them at CONFIG REWRITE.
  - dst: /etc/redoubt
    type: dir
    file_info: {owner: redoubt, group: redoubt, mode: 0o750}
  - src: etc/*
    dst: /etc/redoubt/
    type: config|noreplace
    file_info: {owner: redoubt, group: redoubt, mode: 0o640}
scripts:
  preinstall: ../scripts/preinstall.sh
  postinstall: ../scripts/reload.sh
  preremove: ../scripts/preremove.sh
  postremove: ../scripts/reload.sh
overrides:
  deb:
    suggests: [redis-tools]
  rpm:
    depends: [shadow-utils]
deb:
  predepends: [passwd]
