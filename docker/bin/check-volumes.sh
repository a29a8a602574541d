#!/bin/bash
# check-volumes.sh DIRECTORY...: fails if one of the server's directories is a new, anonymous volume that hides a part of
# the user's volume at /var/lib/zookeeper. A container cannot look beneath a mount. zkServer.sh calls this script,
# because a pod's `command` bypasses the entry point.
parent=/var/lib/zookeeper
grep -q " $parent " /proc/self/mounts || exit 0
# Confluent's image hides the same directories, so no data is beneath them, unless another image has used the volume.
[ "$IMAGE" != confluent ] || compgen -G "$parent/*/version-2" > /dev/null || exit 0

for dir in "${@%/}"; do
  [[ $dir == "$parent"/* && ! -d $dir/version-2 && ! -d $dir/ferrokeeper ]] || continue
  # Docker, Podman and containerd all name an anonymous volume with 64 hexadecimal digits.
  if grep -qE "/[0-9a-f]{64}(/_data)? $dir " /proc/self/mountinfo; then
    echo "this image's empty volume at $dir hides that directory of your volume at $parent:" \
      "append -plain to the image's tag, and remove this container" >&2
    exit 2
  fi
done
