#!/bin/sh
# Replaces ZooKeeper's script of this name, for the scripts, service units and images that call it.

usage() {
  echo "Usage: $0 [--config <conf-dir>] {start|start-foreground|stop|version|restart|status|print-cmd} [config-file]" >&2
  exit 1
}

if [ "${1:-}" = --config ]; then
  [ $# -ge 2 ] || usage
  export ZOOCFGDIR="$2"
  shift 2
fi
[ $# -ge 1 ] || usage
verb=$1
shift

bin=$(dirname "$(readlink -f "$0")")
# shellcheck source=/dev/null
. "$bin/environment.sh"
set -u
case ${1:-} in
  "") file=${conf:?}/${ZOOCFG:-zoo.cfg} ;;
  */*) file=$1 ;;
  *) file=$conf/$1 ;;
esac
[ -z "${ZOO_DATADIR_AUTOCREATE_DISABLE:-}" ] || JVMFLAGS="-Dzookeeper.datadir.autocreate=false ${JVMFLAGS:-}"

pid_file() {
  echo "${ZOOPIDFILE:-$(value dataDir)/zookeeper_server.pid}"
}

# Tests whether the PID file names a running server. After a crash, another process may have got that PID. A server that
# ZooKeeper's own script has started is called `java`, and has a main class of ZooKeeper's on its command line.
running() {
  pid=$(cat "$(pid_file)" 2> /dev/null) && [ -n "$pid" ] &&
    tr '\0' ' ' 2> /dev/null < "/proc/$pid/cmdline" |
    grep -qF -e "${FERROKEEPER##*/} server " -e "ferrokeeper server " -e " org.apache.zookeeper.server."
}

# Tests whether the server has exited. A zombie counts, because the first process of a container may never reap it.
# The zombie must have only one thread left, or else its files may still be open.
has_ended() {
  ! kill -0 "$pid" 2> /dev/null || [ "$(grep -cE '^(State:.Z|Threads:.1$)' "/proc/$pid/status" 2> /dev/null)" = 2 ]
}

start() {
  if running; then
    echo "already running as process $pid."
    exit 1
  fi
  # Create the PID file's directory, because the server would create dataDir too late.
  [ -n "${ZOO_DATADIR_AUTOCREATE_DISABLE:-}" ] || mkdir -p "$(dirname "$(pid_file)")"
  mkdir -p "${ZOO_LOG_DIR:-.}"
  out=${ZOO_LOG_DIR:-.}/zookeeper-${USER:-$(id -un)}-server-$(uname -n).out
  printf 'Starting zookeeper ... '
  nohup "$FERROKEEPER" server "$file" > "$out" 2>&1 < /dev/null &
  pid=$!
  echo "$pid" > "$(pid_file)" || { echo "FAILED TO WRITE PID"; exit 1; }
  sleep 1
  if kill -0 "$pid" 2> /dev/null; then
    echo STARTED
  else
    echo "FAILED TO START"
    tail -n 3 "$out" >&2
    exit 1
  fi
}

stop() {
  printf 'Stopping zookeeper ... '
  if [ ! -f "$(pid_file)" ]; then
    echo "no zookeeper to stop (could not find file $(pid_file))"
    return
  fi
  if ! running; then
    echo "no zookeeper to stop (the file $(pid_file) names no running server)"
    return
  fi
  kill "$pid" || { echo "FAILED TO STOP"; exit 1; }
  until has_ended; do sleep 0.2; done
  rm -f "$(pid_file)"
  echo STOPPED
}

[ "$verb" = version ] || echo "Using config: $file" >&2
# check-volumes.sh exists only in the image.
if [ "${verb%-foreground}" = start ] && [ -x "$bin/check-volumes.sh" ]; then
  SERVER_JVMFLAGS="$("$bin/check-volumes.sh" "$file") ${SERVER_JVMFLAGS:-}" || exit
fi
case $verb in
  start) start ;;
  start-foreground) exec "$FERROKEEPER" server "$file" 2>&1 ;; # Java logs to standard output.
  stop) stop ;;
  restart) stop; start ;;
  status) exec "$FERROKEEPER" status "$file" ;;
  version) "$FERROKEEPER" --version ;;
  print-cmd) echo "$FERROKEEPER server $file" ;;
  *) usage ;;
esac
