#!/bin/bash
# Replaces ZooKeeper's script of this name, which deletes all but the newest snapshots and their logs.
#
#   zkCleanup.sh [--config <conf-dir>] -n <count>
if [ "${1:-}" = --config ]; then
  export ZOOCFGDIR=${2:?--config needs a directory}
  shift 2
fi
bin=$(dirname "$(readlink -f "$0")")
# shellcheck source=/dev/null
. "$bin/environment.sh"

file=${conf:?}/${ZOOCFG:-zoo.cfg}
data_dir=$(value dataDir) log_dir=$(value dataLogDir)
if [ -z "$data_dir" ]; then
  echo "found no dataDir in $file: name the directory of zoo.cfg, as in --config /etc/ferrokeeper" >&2
  exit 1
fi
# Under the name `java`, the program runs ZooKeeper's main classes. Without dataLogDir the caller may name a second
# directory, as with ZooKeeper's script.
exec -a java "$FERROKEEPER" org.apache.zookeeper.server.PurgeTxnLog ${log_dir:+"$log_dir"} "$data_dir" "$@"
