#!/bin/bash
# Replaces the entry points of three images: the official one, Bitnami's and Confluent's. Writes zoo.cfg and myid from the
# environment if they do not exist, and drops root privileges. The server uses the directories in which a volume already
# has data. Variables choose the directories only if there is no data.
set -euo pipefail

# Bitnami's command and Confluent's are links to this script.
[ ! "${1:-}" -ef "$0" ] || shift
[ "$#" -gt 0 ] || set -- zkServer.sh start-foreground
program=${1##*/}
stop() { echo "$*" >&2; exit 2; }
# Fails only if the command is the server. A shell still starts, so that the operator can inspect the volumes.
stop_server() { [ "$program" != zkServer.sh ] || stop "$@"; }

# As in Bitnami's image, NAME_FILE names a file with the value of NAME.
# Skip *STORE_FILE and ZOO_LOG_FILE, whose values are ordinary paths.
for name in $(compgen -e | grep -E '^(ZOO_.*|JVMFLAGS)_FILE$' | grep -vE 'STORE_FILE$|^ZOO_LOG_FILE$'); do
  value=$(cat "${!name}") || stop "$name names a file that cannot be read"
  export "${name%_FILE}=$value"
  unset "$name"
done

# Detect which image is being replaced. The port must be a number, because for a service called zookeeper-client,
# Kubernetes sets ZOOKEEPER_CLIENT_PORT=tcp://...
if [[ "${ZOOKEEPER_CLIENT_PORT:-}${ZOOKEEPER_SECURE_CLIENT_PORT:-}" =~ ^[0-9]+$ ]]; then
  IMAGE=confluent default=/var/lib/zookeeper/data
  export JVMFLAGS="${JVMFLAGS:-} ${KAFKA_OPTS:-}"
  unset KAFKA_OPTS
elif [ -n "${ALLOW_ANONYMOUS_LOGIN:-}${ZOO_ENABLE_AUTH:-}" ] || grep -q ' /bitnami' /proc/self/mounts; then
  IMAGE=bitnami default=/bitnami/zookeeper/data
else
  # /opt/zookeeper-3*/data exists only if a volume of wurstmeister/zookeeper is mounted.
  IMAGE=official default=$(compgen -G '/opt/zookeeper-3*/data' || echo /data)
fi

if [ ! -f "$ZOO_CONF_DIR/zoo.cfg" ]; then
  if [ ! -w "$ZOO_CONF_DIR" ]; then
    # In a read-only container, write to /dev/shm. The path has the host name, because containers may share that directory.
    ZOOCFGDIR=$ZOO_FALLBACK_DIR/$(uname -n)
    mkdir -p "$ZOOCFGDIR"
    for file in "$ZOO_CONF_DIR"/*; do [ ! -f "$file" ] || cp "$file" "$ZOOCFGDIR"; done
    ZOO_CONF_DIR=$ZOOCFGDIR
  fi
  # Link the configuration files that are mounted for wurstmeister/zookeeper.
  for file in /opt/zookeeper-3*/conf/*; do [ ! -f "$file" ] || ln -sf "$file" "$ZOO_CONF_DIR"; done
fi

setting() { sed -n "s/[[:space:]]*$//; s/^ *$1 *[=:] *//p" "$ZOO_CONF_DIR/zoo.cfg" | tail -n 1; }
# Tests whether a directory is a used dataDir. Old releases can run for a long time before their first snapshot.
has_data() {
  [ -e "$1/ferrokeeper/state" ] || compgen -G "$1/version-2/snapshot.*" > /dev/null ||
    { [ -d "$1/version-2" ] && [ "$1" != "${ZOO_DATA_LOG_DIR:-}" ]; }
}
has_log() { [ -d "$1/ferrokeeper/log" ] || compgen -G "$1/version-2/log.*" > /dev/null; }

# locate TEST DEFAULT DIRECTORY...: prints the one directory that passes the test, or else the default.
locate() {
  local dir found=
  for dir in "${@:3}"; do
    if ! "$1" "$dir" || [ "$dir" -ef "$found" ]; then continue; fi
    [ -z "$found" ] || stop_server "there is data in both $found and $dir: unmount one of them"
    found=$dir
  done
  [ "${found:-$2}" = "$2" ] || echo "found data in $found, and none in $2" >&2
  echo "${found:-$2}"
}

data_dirs=(/data /bitnami/zookeeper/data /var/lib/zookeeper{,/data} /opt/zookeeper-3*/data)
if [ -f "$ZOO_CONF_DIR/zoo.cfg" ] && [ -n "$(setting dataDir)" ]; then
  ZOO_DATA_DIR=$(setting dataDir) ZOO_DATA_LOG_DIR=$(setting dataLogDir)
  has_data "$ZOO_DATA_DIR" || [ "$(locate has_data "$ZOO_DATA_DIR" "${data_dirs[@]}")" = "$ZOO_DATA_DIR" ] ||
    stop_server "the server would start empty: correct dataDir in $ZOO_CONF_DIR/zoo.cfg, or unmount that data"
  : "${ZOO_DATA_LOG_DIR:=$ZOO_DATA_DIR}"
else
  # Treat /data as unset, because that is the image's default for ZOO_DATA_DIR.
  if [ "$ZOO_DATA_DIR" = /data ]; then
    ZOO_DATA_DIR=$(locate has_data "$default" "${data_dirs[@]}")
  elif ! has_data "$ZOO_DATA_DIR"; then
    ZOO_DATA_DIR=$(locate has_data "$ZOO_DATA_DIR" "${data_dirs[@]}")
  fi
  case $IMAGE:$ZOO_DATA_DIR in
    *:/data) default=/datalog ;;
    confluent:/var/lib/zookeeper/data) default=/var/lib/zookeeper/log ;;
    bitnami:* | *:/bitnami/* | *:/opt/zookeeper-3*/data) default=$ZOO_DATA_DIR ;;
    *) default=/datalog ;;
  esac
  has_log "${ZOO_DATA_LOG_DIR:=$default}" ||
    ZOO_DATA_LOG_DIR=$(locate has_log "$ZOO_DATA_LOG_DIR" "$ZOO_DATA_DIR" /datalog /var/lib/zookeeper/{log,datalog})
fi
export IMAGE ZOO_DATA_DIR ZOO_DATA_LOG_DIR
mkdir -p "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR"

if [ "$program" = zkServer.sh ] && [ "$(id -u)" = 0 ]; then
  # The server runs as the owner of the data, so that the old image can use the volume again.
  owner=1000:1000
  [[ $ZOO_DATA_DIR != /bitnami/* ]] || owner=1001:0
  for dir in "$ZOO_DATA_DIR"/{ferrokeeper,version-2}; do
    [[ ! -d $dir || -O $dir ]] || owner=$(stat -L -c %u:%g "$dir")
  done
  as_owner=(setpriv --reuid "${owner%:*}" --regid "${owner#*:}" --clear-groups)
  if "${as_owner[@]}" true 2> /dev/null; then
    # Volumes that the engine made belong to root.
    chown -R "$owner" "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR" "$ZOO_CONF_DIR" 2> /dev/null ||
      echo "cannot change the owner of everything in $ZOO_DATA_DIR, $ZOO_DATA_LOG_DIR, $ZOO_LOG_DIR, $ZOO_CONF_DIR" >&2
    exec "${as_owner[@]}" "$0" "$@"
  fi
  # The container may not change its user. Without capabilities, root cannot write another user's files, so check the owner.
  for dir in "$ZOO_DATA_DIR"/{ferrokeeper,version-2}; do
    [[ ! -d $dir || -O $dir ]] || stop "$dir belongs to $owner, and this container may not change its user: set its user to $owner"
  done
fi

# Translate Log4j's level into RUST_LOG.
level=${ZOO_LOG_LEVEL:-${ZOOKEEPER_LOG4J_ROOT_LOGLEVEL:-${ZOO_LOG4J_PROP:-}}}
level=${level%%,*}
case ${level^^} in FATAL) level=error ;; ALL) level=trace ;; esac
[ -z "$level" ] || export RUST_LOG="${RUST_LOG:-$level}"

if [ ! -f "$ZOO_CONF_DIR/zoo.cfg" ]; then
  zoo-cfg.sh > "$ZOO_CONF_DIR/zoo.cfg.new"
  mv "$ZOO_CONF_DIR/zoo.cfg.new" "$ZOO_CONF_DIR/zoo.cfg"
fi
[ -f "$ZOO_DATA_DIR/myid" ] || echo "${ZOO_MY_ID:-${ZOO_SERVER_ID:-${ZOOKEEPER_SERVER_ID:-1}}}" > "$ZOO_DATA_DIR/myid"

exec "$@"
