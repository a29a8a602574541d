#!/usr/bin/env bash
# The Debian package: built, looked at, installed beside this machine's system (an overlay of it, which is thrown
# away), run as its unit says, stopped, removed. Needs root.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
SERVER=ferrokeeper
check_server
make_work
[ "$(id -u)" = 0 ] || die "needs root, to mount"

FERROKEEPER=$FERROKEEPER "$project_root/docker/debian/build" "$work" > /dev/null
package=$(ls "$work"/ferrokeeper_*.deb)
contents() {
  local name list
  list=$(dpkg-deb --contents "$package")
  for name in ./usr/bin/ferrokeeper ./lib/systemd/system/ferrokeeper.service ./etc/ferrokeeper/zoo.cfg \
    ./etc/default/ferrokeeper ./usr/share/man/man1/ferrokeeper.1.gz ./usr/share/man/man1/ferrokeeper-backup.1.gz \
    ./usr/share/zsh/vendor-completions/_ferrokeeper ./usr/share/fish/vendor_completions.d/ferrokeeper.fish; do
    grep -q " $name\$" <<< "$list" || { echo "no $name"; return 1; }
  done
  # Nothing belongs to whoever built it.
  ! grep -v ' root/root ' <<< "$list"
}
check contents contents
check conffiles grep -qx /etc/ferrokeeper/zoo.cfg <(dpkg-deb --info "$package" conffiles)

# A tmpfs, because an overlay cannot lie on another one.
mkdir -p "$work/layer"
mount -t tmpfs tmpfs "$work/layer"
unmount() {
  umount -l "$root/proc" "$root/dev" "$root" 2> /dev/null || true
  umount -l "$work/layer" 2> /dev/null || true
}
root=$work/root
mkdir -p "$work/layer/upper" "$work/layer/work" "$root"
at_exit 'unmount; kill_servers_below "$work"; rm -rf --one-file-system "$work"'
mount -t overlay overlay -o "lowerdir=/,upperdir=$work/layer/upper,workdir=$work/layer/work" "$root"
mount -t proc proc "$root/proc"
# With systemd, mounts are shared: without --make-rslave, unmounting these would unmount this machine's /dev/pts as well.
mount --rbind --make-rslave /dev "$root/dev"
cp "$package" "$root/ferrokeeper.deb"
inside() { chroot "$root" env DEBIAN_FRONTEND=noninteractive PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"; }

install() { inside dpkg --force-depends -i /ferrokeeper.deb > "$work/install.log" 2>&1 || { cat "$work/install.log"; return 1; }; }
check installs install
quietly() { "$@" > /dev/null; }
check makes_a_user quietly inside id ferrokeeper
owns_its_data() { [ "$(inside stat -c %U:%a /var/lib/ferrokeeper)" = ferrokeeper:750 ]; }
check owns_its_data owns_its_data
# completes WORD ... EXPECTED: what bash makes of a line that ends in the last but one.
completes() {
  local script='source /usr/share/bash-completion/completions/ferrokeeper
    COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
    _ferrokeeper ferrokeeper "${!#}" "${COMP_WORDS[COMP_CWORD - 1]}"
    echo "${COMPREPLY[*]}"'
  local found
  found=$(inside bash -c "$script" bash "${@:1:$#-1}")
  [ "$found" = "${!#}" ] || { echo "found '$found'"; return 1; }
}
check completes_commands completes ferrokeeper sta status
check completes_options completes ferrokeeper restore --ti --time
check completes_commands_of_the_client completes ferrokeeper cli getE getEphemerals
check configuration_is_valid quietly inside ferrokeeper config check /etc/ferrokeeper/zoo.cfg
unit() {
  command -v systemd-analyze > /dev/null || { echo "no systemd-analyze: the unit is not looked at"; return 0; }
  local said
  said=$(inside systemd-analyze verify /lib/systemd/system/ferrokeeper.service 2>&1 | grep ferrokeeper || true)
  [ -z "$said" ] || { echo "$said"; return 1; }
}
check unit unit

# What the unit says, by hand.
port=$(free_port)
sed -i "s/^clientPort=.*/clientPort=$port/" "$root/etc/ferrokeeper/zoo.cfg"
command=$(sed -n 's/^ExecStart=//p' "$root/lib/systemd/system/ferrokeeper.service")
# shellcheck disable=SC2086
chroot --userspec=ferrokeeper:ferrokeeper "$root" $command > "$work/server.log" 2>&1 &
pid=$!
starts() { wait_ready "$port" "$pid" || { cat "$work/server.log"; return 1; }; }
check starts starts
serves() {
  inside ferrokeeper cli -server "127.0.0.1:$port" --quiet create /a 1 2> /dev/null
  [ "$(inside ferrokeeper cli -server "127.0.0.1:$port" --quiet get /a)" = 1 ]
}
check serves serves
check status quietly inside ferrokeeper status /etc/ferrokeeper/zoo.cfg
kill -TERM "$pid"
stops() { local code=0; wait "$pid" || code=$?; [ "$code" = 0 ]; }
check stops stops
# A crash leaves the file with the server's number, which somebody else may have by then.
leaves_others_alone() {
  sleep 1000 &
  local other=$!
  echo "$other" > "$root/var/lib/ferrokeeper/zookeeper_server.pid"
  quietly inside /usr/share/ferrokeeper/bin/zkServer.sh stop /etc/ferrokeeper/zoo.cfg
  # Its exit code tells which signal came first: the script's TERM or this one.
  local code=0
  kill -KILL "$other"
  wait "$other" 2> /dev/null || code=$?
  [ "$code" = 137 ]
}
check leaves_others_alone leaves_others_alone
# As ZooKeeper's script: it makes what directories it needs, and reads settings beside the configuration.
starts_from_nothing() {
  mkdir "$root/new"
  printf 'dataDir = /new/data \nclientPort=%s\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n' "$port" > "$root/new/own.cfg"
  echo 'ZOOCFG=own.cfg ZOO_LOG_DIR=/new/logs ZOOPIDFILE=/new/run/pid' > "$root/new/zookeeper-env.sh"
  local script=/usr/share/ferrokeeper/bin/zkServer.sh
  quietly inside "$script" --config /new start && wait_ready "$port" "$(cat "$root/new/run/pid")" &&
    quietly inside "$script" --config /new stop && [ -n "$(ls "$root"/new/logs)" ] && [ ! -e "$root/new/run/pid" ]
}
check starts_from_nothing starts_from_nothing
# The first process of a container may never wait for orphans. Here `sleep` is such a parent.
stops_what_nobody_waits_for() {
  local parent code=0
  chroot "$root" sh -c '/usr/bin/ferrokeeper server /new/own.cfg 2> /dev/null & echo $! > /new/run/pid; exec sleep 1000' &
  parent=$!
  wait_ready "$port" "$parent" && until [ -s "$root/new/run/pid" ]; do sleep 0.02; done &&
    quietly inside timeout 60 /usr/share/ferrokeeper/bin/zkServer.sh --config /new stop &&
    ! quietly inside ferrokeeper status /new/own.cfg || code=1
  kill -KILL "$parent"
  wait "$parent" 2> /dev/null || true
  return "$code"
}
check stops_what_nobody_waits_for stops_what_nobody_waits_for
# Tools are run by root.
restored_by_root_it_starts() {
  inside sh -c 'cd /var/lib/ferrokeeper && ferrokeeper backup /etc/ferrokeeper/zoo.cfg /backup && mv ferrokeeper /before &&
    ferrokeeper restore /backup /etc/ferrokeeper/zoo.cfg' > /dev/null
  # shellcheck disable=SC2086
  chroot --userspec=ferrokeeper:ferrokeeper "$root" $command > "$work/restored.log" 2>&1 &
  local restored=$!
  wait_ready "$port" "$restored" || { cat "$work/restored.log"; return 1; }
  [ "$(inside ferrokeeper cli -server "127.0.0.1:$port" --quiet get /a)" = 1 ] && kill "$restored" && wait "$restored"
}
check restored_by_root_it_starts restored_by_root_it_starts
upgrades() {
  inside dpkg --force-depends -i /ferrokeeper.deb > "$work/upgrade.log" 2>&1 && grep -q "clientPort=$port" "$root/etc/ferrokeeper/zoo.cfg"
}
check keeps_its_configuration upgrades
removes() {
  inside dpkg -r ferrokeeper > /dev/null 2>&1 && [ ! -e "$root/usr/bin/ferrokeeper" ] && [ -d "$root/var/lib/ferrokeeper/ferrokeeper" ]
}
check removed_it_leaves_the_data removes
tally
