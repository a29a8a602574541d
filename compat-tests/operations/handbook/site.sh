#!/usr/bin/env bash
# site.sh SCENARIO KIND: simulates the machines zk1 to zk6 of the handbook, and runs the scenario as their operator. Needs new
# network, mount and PID namespaces, so all servers end with this script. kinds.sh describes the kinds of site.
#
# Each machine has an address, an /etc/default, an /etc/ferrokeeper, an /etc/systemd and a /var/lib/ferrokeeper.
# All share /var/backups. As under sudo, a command on a machine has neither the operator's variables nor the service's.
# The servers are real, while ssh, sudo, systemctl and journalctl are stand-ins: packages/ tests the units and the packages.
set -euo pipefail
HERE=$(dirname "$0")
ROOT=$HERE/../../..
export SITE=$PWD service=ferrokeeper config=/etc/ferrokeeper/zoo.cfg user=root
kind=$2 port=2181

# shadow DIRECTORY NAME...: covers the directory with a tmpfs that has links to all entries but these.
shadow() {
  local directory=$1 real name tests=()
  shift
  for name; do tests+=(! -name "$name"); done
  real=$(mktemp -d -p /run)
  mount --rbind "$directory" "$real"
  mount -t tmpfs none "$directory"
  find "$real" -mindepth 1 -maxdepth 1 "${tests[@]}" -exec ln -s -t "$directory" {} +
}

mount -t tmpfs none /run
shadow /etc hosts default ferrokeeper systemd
shadow /var backups
shadow /var/lib ferrokeeper ferrokeeper-backup prometheus
mkdir /etc/default /etc/ferrokeeper /etc/systemd /var/lib/ferrokeeper /var/backups
echo 127.0.0.1 localhost > /etc/hosts
ip link set lo up
ip link add br0 up type bridge
ip address add 10.77.0.100/24 dev br0
for id in 1 2 3 4 5 6; do
  mkdir -p zk$id/etc zk$id/data zk$id/default zk$id/systemd
  touch zk$id/default/ferrokeeper
  # Reverse DNS gives another name than the certificates have.
  echo 10.77.0.$id machine$id zk$id >> /etc/hosts
  ip netns add zk$id
  ip link add veth$id master br0 up type veth peer name eth0 netns zk$id
  printf '%s\n' "link set lo up" "address add 10.77.0.$id/24 dev eth0" "link set eth0 up" | ip -netns zk$id -batch -
done

ssh() {
  if [ "$1" = -t ]; then shift; fi
  env --unset=FERROKEEPER_{SERVER,AUTH,CACERT,CERT} --unset=CLIENT_JVMFLAGS MACHINE="$1" \
    nsenter --net="/run/netns/$1" unshare --mount bash -ec "
    mount --bind '$SITE/$1/etc' /etc/ferrokeeper
    mount --bind '$SITE/$1/default' /etc/default
    mount --bind '$SITE/$1/systemd' /etc/systemd
    mount --bind '$SITE/$1/data' /var/lib/ferrokeeper
    ${*:2}"
}

# Every user is root here.
sudo() {
  if [ "$1" = -u ]; then shift 2; fi
  "$@"
}

# listens HOST PORT
listens() { (: < "/dev/tcp/$1/$2") 2> /dev/null; }

# client_ports HOST: prints the addresses at which the machine listens for clients.
client_ports() { nsenter --net="/run/netns/$1" ss --no-header -ltn | awk '$4 ~ /:218.$/ { print $4 }' | sort | xargs; }

# The server holds the lock of the PID file while it runs. As with Type=notify, a start waits for the ports.
# `enable` stands for `enable --now`, and leaves the file /etc/systemd/enabled on the machine.
systemctl() {
  local pid_file=$SITE/${MACHINE-}/pid
  case $* in
    "start ferrokeeper-backup") run_backup_job; return ;;
    "enable --now ferrokeeper-backup.timer") return ;;
  esac
  case $1 in
    start | enable)
      if [ "$1" = enable ]; then touch "$SITE/$MACHINE/systemd/enabled"; fi
      exec 9> "$pid_file"
      flock --nonblock 9
      (
        set -a
        # shellcheck disable=SC1091 # The machine's file.
        source /etc/default/ferrokeeper
        # The timeout is so long that a starved machine causes no election.
        SERVER_JVMFLAGS+=" -Dzookeeper.election.failureTimeoutMs=60000"
        # Permissions would not keep root from writing.
        if [ -v READ_ONLY_CONFIG ]; then mount --bind -o ro /etc/ferrokeeper /etc/ferrokeeper; fi
        exec ferrokeeper server /etc/ferrokeeper/zoo.cfg
      ) < /dev/null >> "$SITE/$MACHINE.log" 2>&1 &
      echo $! >&9
      exec 9>&-
      until listens "$MACHINE" 3888 && { listens "$MACHINE" 2181 || listens "$MACHINE" 2182; }; do
        kill -0 $!
        sleep 0.05
      done
      ;;
    stop | disable)
      flock --nonblock "$pid_file" true || kill "$(cat "$pid_file")"
      flock "$pid_file" true
      ;;
    is-active) ! flock --nonblock "$pid_file" true ;;
    reload) kill -HUP "$(cat "$pid_file")" ;;
    show) find /etc/systemd -name '*.conf' ;;
    daemon-reload) ;;
    restart)
      systemctl stop
      systemctl start
      ;;
    *) return 2 ;;
  esac
}

# Runs the job on the operator's machine, with no other variables than those of its settings.
run_backup_job() {
  # shellcheck disable=SC2016 # The inner shell expands it.
  env --ignore-environment PATH="$PATH" sh -c 'set -a && . /etc/default/ferrokeeper-backup && exec "$0"' \
    "$ROOT/docker/helm/backup-job.sh" >> "$SITE/journal" 2>&1
}

journalctl() { cat "$SITE/journal"; }

export -f sudo listens systemctl

# On a starved machine a member may miss the timeout of these commands, which are safe to repeat. Only the trace
# shows the failed attempts.
ferrokeeper() {
  local output
  case "$1 ${2-}" in
    "ensemble drain" | "ensemble rebalance" | "ensemble move-leader" | "ensemble add" | "ensemble remove" | "log-level "*)
      for _ in 1 2 3 4; do
        output=$(command ferrokeeper "$@" 2> warnings) && echo "$output" && cat warnings >&2 && return
        cat warnings >&8
        command ferrokeeper ensemble --wait 10s >&8 2>&8 || true
      done
      ;;
  esac
  command ferrokeeper "$@"
}

fails() { if "$@"; then return 1; fi; }

# follow PAGE SECTION [undo]: runs the commands of a procedure, or its way back, and confirms every question.
follow() {
  # shellcheck disable=SC1090 # test_procedures.py extracts the file from the page.
  source "procedures/$*" < <(yes yes)
  expect_secured_after "$*"
}

# record PAGE SECTION: follows a procedure, and saves the output that the page shows. Must begin a line of the scenario.
# The pages show the output of an open site.
record() {
  if [ "$kind" = open ]; then
    # shellcheck disable=SC1090 # As above.
    source "recorded/$*" < <(yes yes)
  else
    follow "$@"
  fi
}

# cli HOST COMMAND...
cli() { ferrokeeper cli -server "$1:$port" --quiet "${@:2}"; }

# application MACHINE HOST,... USER JOB: starts a client of these members on that machine, and waits until it has begun its job.
# application.py describes the jobs. The client holds the lock of USER.pid, which has its PID.
application() {
  local ready
  # shellcheck disable=SC2029 # The arguments are meant to expand here.
  exec {ready}< <(ssh "$1" "exec 9> $3.pid; flock 9; echo \$\$ >&9; exec '$PYTHON' '$HERE/application.py' ${*:2}")
  read -r -u "$ready"
}

# end_applications USER...: waits until these clients have closed their sessions.
end_applications() {
  local name
  for name; do
    kill "$(cat "$name.pid")"
    flock "$name.pid" true
  done
}

# expect_value PATH VALUE HOST...
expect_value() {
  local host
  for host in "${@:3}"; do
    cli "$host" sync /
    [ "$(cli "$host" get "$1")" = "$2" ]
  done
}

# expect_voters ID...
expect_voters() {
  cli "zk$1" sync /
  [ "$(cli "zk$1" get /zookeeper/config | sed -n 's/^server\.\([0-9]*\)=.*:participant.*/\1/p' | xargs)" = "$*" ]
}

# Waits until these members have the same zxid.
settle() {
  local host
  until [ "$(for host; do ferrokeeper status "$host:$port" --output json | grep -o '"zxid": *"[^"]*"'; done | uniq -c |
    xargs | cut -d ' ' -f 1)" = $# ]; do sleep 0.05; done
}

# Kills the servers of these machines, all at once.
crash() {
  local host
  for host; do kill -STOP "$(cat "$host/pid")"; done
  for host; do
    kill -KILL "$(cat "$host/pid")"
    flock "$host/pid" true
  done
}

# lose_disk VALUE FILE...: kills zk3, and deletes these files. Then waits until zk1 and zk2 have written VALUE to /app, and
# sets the variables of "Replace a disk".
lose_disk() {
  crash zk3
  rm -r "${@:2}"
  until cli zk1 set /app "$1" && cli zk2 set /app "$1"; do sleep 0.1; done
  follow replace-disk give-a-member-a-new-disk decide
  user=root
}

# shellcheck source-path=SCRIPTDIR
source "$HERE/kinds.sh"

# The trace stays out of the recorded output.
exec 8>&2
BASH_XTRACEFD=8
set -x
# shellcheck disable=SC1090 # An argument.
source "$1"
