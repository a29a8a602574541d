#!/usr/bin/env bash
# The examples of the README and of the handbook: every block marked `sh run` is run as it stands there, in a directory
# and a network of its own, so that it has the ports that it names. Arguments: names of pages, as `tools` (default: all).
# What an example finds is in `example.sh`.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
SERVER=ferrokeeper
check_server
make_work
mkdir "$work/bin"
ln -s "$(realpath "$FERROKEEPER")" "$work/bin/ferrokeeper"
export PATH="$work/bin:$PATH"

apart=(unshare --net --pid --fork --kill-child --mount-proc)
[ "$(id -u)" = 0 ] || apart+=(--map-root-user)
"${apart[@]}" true || die "this user may not make a network namespace: run it as root"

# blocks PAGE: writes each example into a directory of its own, named by its line; `given` is what it asks for.
blocks() {
  awk -v to="$work/$(basename "$1" .md)" '
    /^```sh run/ { dir = to "-" NR; system("mkdir " dir); print substr($0, 11) > (dir "/given"); next }
    /^```/ { dir = "" }
    dir { print > (dir "/example") }' "$1"
}

# runs DIRECTORY: whether its example does its work; if not, what it said.
runs() {
  (cd "$1" && "${apart[@]}" "$here/example.sh" "$(xargs < given)" > output 2>&1 < /dev/null) && return
  sed 's/^/    /' "$1/example" "$1/output"
  return 1
}

pages=("$project_root/README.md" "$project_root"/src/handbook/*.md)
for page in "${pages[@]}"; do
  name=$(basename "$page" .md)
  [ $# -eq 0 ] || [[ " $* " = *" $name "* ]] || continue
  blocks "$page"
  for example in $(find "$work" -maxdepth 1 -name "$name-*" | sort -V); do
    check "$(basename "$example" | sed 's/-\([0-9]*\)$/.md, line \1/')" runs "$example"
  done
done
tally
