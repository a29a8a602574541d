#!/usr/bin/env bash
# What docker/release makes: each part is unpacked where nothing else is, and serves from there. Needs root, for that.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
make_work
[ "$(id -u)" = 0 ] || die "needs root, to serve from another root directory"
start_engine
export IMAGE=ferrokeeper:compat-$$ DOCKER_BUILDKIT=0
release=$work/release
"$project_root/docker/release" "$release" > "$work/release.log" 2>&1 || { cat "$work/release.log" >&2; die "no release"; }
sums() { (cd "$release" && [ "$(wc -l < SHA256SUMS)" = 3 ] && sha256sum --check --quiet SHA256SUMS); }
check sums sums

# The linker of x86-64 finds libraries in any order. GNU's does not, and that is the one on aarch64.
links_as_on_aarch64() {
  (cd "$project_root" && cargo rustc --quiet --release --locked --bin ferrokeeper -- --emit link="$work/linked" -C link-arg=-fuse-ld=bfd) &&
    "$work/linked" --version > /dev/null
}
check links_as_on_aarch64 links_as_on_aarch64

# Directories that hold the C library of 2020, which the release was linked against, and nothing else.
archive=$work/archive package=$work/package
mkdir "$archive" "$package"
for root in "$archive" "$package"; do cp -a "$CARGO_TARGET_DIR/debian-11-$(uname -m)"/lib* "$root"; done
tar --extract --file "$release"/ferrokeeper-*-linux-*.tar.gz --strip-components 1 --directory "$archive"
dpkg-deb --extract "$release"/ferrokeeper_*.deb "$package"

tells_its_commit() {
  local told
  told=$(chroot "$archive" /ferrokeeper --version)
  [ ! -e "$project_root/.git" ] || [[ $told == *" ($(git -C "$project_root" rev-parse --short HEAD)"*", 20"??-??-??")" ]] || { echo "$told"; return 1; }
}
check tells_its_commit tells_its_commit

# serves ROOT PROGRAM ZOO.CFG: a server and its client, both from there.
serves() {
  local root=$1 program=$2 file=$3 port pid code=0
  port=$(free_port)
  sed "s/^clientPort=.*/clientPort=$port/" "$project_root/docker/debian/zoo.cfg" > "$root$file"
  mkdir -p "$root/var/lib/ferrokeeper"
  chroot "$root" "$program" server "$file" > "$root/server.log" 2>&1 &
  pid=$!
  wait_ready "$port" "$pid" && answers chroot "$root" "$program" cli -server "127.0.0.1:$port" || code=1
  kill "$pid" && wait "$pid" || code=1
  [ "$code" = 0 ] || cat "$root/server.log"
  return "$code"
}
# answers CLIENT ...: what is written is read.
answers() { "$@" --quiet create /a 1 2> /dev/null && [ "$("$@" --quiet get /a)" = 1 ]; }
check archive serves "$archive" /ferrokeeper /zoo.cfg
check package serves "$package" /usr/bin/ferrokeeper /etc/ferrokeeper/zoo.cfg

image() {
  local container code=0
  docker image rm --force "$IMAGE" > /dev/null
  docker load --quiet --input "$release"/ferrokeeper-*-image-*.tar.gz > /dev/null || return 1
  container=$(docker run --detach --network none "$IMAGE") || return 1
  docker exec "$container" sh -c 'until zkServer.sh status; do sleep 0.1; done' > /dev/null 2>&1 &&
    answers docker exec "$container" ferrokeeper cli || code=1
  [ "$code" = 0 ] || docker logs "$container"
  docker rm --force --volumes "$container" > /dev/null
  docker image rm --force "$IMAGE" > /dev/null
  return "$code"
}
check image image
tally
