#!/bin/bash
# Takes the place of the entry points of three images, the official one, Bitnami's and Confluent's: a configuration out of
# the variables unless there is one, the server's number unless there is one, and away from root. Data on a volume
# decides the directories. Variables decide them only where there is no data.
set -euo pipefail

[ "$#" -gt 0 ] || set -- zkServer.sh start-foreground
stop() { echo "$*" >&2; exit 2; }

# Bitnami's variables may name a file with the value. Those of key stores and logs name files as well.
for name in $(compgen -e | grep -E '^(ZOO_.*|JVMFLAGS)_FILE$' | grep -vE 'STORE_FILE$|^ZOO_LOG_FILE$'); do
  value=$(cat "${!name}") || stop "$name names a file that cannot be read"
  export "${name%_FILE}=$value"
  unset "$name"
done

# A Kubernetes service called zookeeper-client makes a ZOOKEEPER_CLIENT_PORT, too: tcp://...
if [[ "${ZOOKEEPER_CLIENT_PORT:-}${ZOOKEEPER_SECURE_CLIENT_PORT:-}" =~ ^[0-9]+$ ]]; then
  IMAGE=confluent default=/var/lib/zookeeper/data
  export JVMFLAGS="${JVMFLAGS:-} ${KAFKA_OPTS:-}"
elif [ -n "${ALLOW_ANONYMOUS_LOGIN:-}${ZOO_ENABLE_AUTH:-}" ] || grep -q ' /bitnami' /proc/self/mounts; then
  IMAGE=bitnami default=/bitnami/zookeeper/data
else
  IMAGE=official default=/data
fi

setting() { sed -n "s/[[:space:]]*$//; s/^ *$1 *[=:] *//p" "$ZOO_CONF_DIR/zoo.cfg" | tail -n 1; }
# Old releases write no snapshot for long.
has_data() {
  [ -e "$1/ferrokeeper/state" ] || compgen -G "$1/version-2/snapshot.*" > /dev/null ||
    { [ -d "$1/version-2" ] && [ "$1" != "${ZOO_DATA_LOG_DIR:-}" ]; }
}

if [ -f "$ZOO_CONF_DIR/zoo.cfg" ] && has_data "$(setting dataDir)"; then
  ZOO_DATA_DIR=$(setting dataDir) ZOO_DATA_LOG_DIR=$(setting dataLogDir)
  : "${ZOO_DATA_LOG_DIR:=$ZOO_DATA_DIR}"
elif [ "$ZOO_DATA_DIR" = /data ] || ! has_data "$ZOO_DATA_DIR"; then
  # The image itself sets the variable to /data.
  [ "$ZOO_DATA_DIR" = /data ] || default=$ZOO_DATA_DIR
  found=
  for dir in /data /bitnami/zookeeper/data /var/lib/zookeeper/data /opt/zookeeper-3*/data; do
    if ! has_data "$dir" || [ "$dir" -ef "$found" ]; then continue; fi
    [ -z "$found" ] || [ "$1" != zkServer.sh ] || stop "there is data in both $found and $dir: unmount one of them"
    found=$dir
  done
  ZOO_DATA_DIR=${found:-$default}
  [ "$ZOO_DATA_DIR" = "$default" ] || echo "using the data in $ZOO_DATA_DIR, because $default has none" >&2
fi
case $IMAGE:$ZOO_DATA_DIR in
  *:/data) default=/datalog ;;
  confluent:/var/lib/zookeeper/data) default=/var/lib/zookeeper/log ;;
  bitnami:* | *:/bitnami/* | *:/opt/zookeeper-3*/data) default=$ZOO_DATA_DIR ;;
  *) default=/datalog ;;
esac
# A transaction log on Confluent's volume wins over another image's variables.
logs=/var/lib/zookeeper/log
if [ "$ZOO_DATA_DIR" = /var/lib/zookeeper/data ] && [[ -d $logs/version-2 || -d $logs/ferrokeeper ]]; then
  ZOO_DATA_LOG_DIR=$logs
fi
export IMAGE ZOO_DATA_DIR ZOO_DATA_LOG_DIR="${ZOO_DATA_LOG_DIR:-$default}"
mkdir -p "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR"

if [ "$1" = zkServer.sh ] && [ "$(id -u)" = 0 ]; then
  # Volumes that the engine made belong to root. What is on them already may belong to anybody.
  chown -R zookeeper:zookeeper "$ZOO_DATA_DIR" "$ZOO_DATA_LOG_DIR" "$ZOO_LOG_DIR" "$ZOO_CONF_DIR" 2> /dev/null ||
    echo "cannot change the owner of everything in $ZOO_DATA_DIR, $ZOO_DATA_LOG_DIR, $ZOO_LOG_DIR, $ZOO_CONF_DIR" >&2
  # shellcheck disable=SC2016 # The shell that su starts expands these.
  exec su -m -s /bin/sh -c 'exec "$0" "$@"' zookeeper "$0" "$@"
fi

# Log4j's levels.
level=${ZOO_LOG_LEVEL:-${ZOOKEEPER_LOG4J_ROOT_LOGLEVEL:-${ZOO_LOG4J_PROP:-}}}
level=${level%%,*}
case ${level^^} in FATAL) level=error ;; ALL) level=trace ;; esac
[ -z "$level" ] || export RUST_LOG="${RUST_LOG:-$level}"

if [ ! -f "$ZOO_CONF_DIR/zoo.cfg" ]; then
  zoo-cfg.sh > "$ZOO_CONF_DIR/zoo.cfg.new"
  mv "$ZOO_CONF_DIR/zoo.cfg.new" "$ZOO_CONF_DIR/zoo.cfg"
fi
[ -f "$ZOO_DATA_DIR/myid" ] || echo "${ZOO_MY_ID:-${ZOO_SERVER_ID:-${ZOOKEEPER_SERVER_ID:-1}}}" > "$ZOO_DATA_DIR/myid"

# A volume that a Java server filled is taken over once; its files stay as they are.
if [ "$1" = zkServer.sh ] &&
  [ -n "$(ls "$ZOO_DATA_DIR"/version-2/snapshot.* "$ZOO_DATA_LOG_DIR"/version-2/log.* 2> /dev/null)" ] &&
  { [ ! -e "$ZOO_DATA_DIR/ferrokeeper/state" ] || [ -e "$ZOO_DATA_DIR/ferrokeeper/importing" ]; }; then
  echo "taking over the data of the Java server in $ZOO_DATA_DIR" >&2
  ferrokeeper import "$ZOO_CONF_DIR/zoo.cfg"
fi

exec "$@"
