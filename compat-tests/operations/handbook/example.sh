#!/usr/bin/env bash
# example.sh STATE: runs the script `example` of the working directory, in new network and PID namespaces. The script
# finds `ferrokeeper` in its PATH, a `zoo.cfg`, and the `new.cfg` of a server without data. STATE is the word after
# `sh run` on the code fence:
#
#   (empty)   the server of zoo.cfg is running
#   stopped   the server is stopped, and has data
#
# The processes that the example starts end with this one.
set -euo pipefail
ip link set lo up
printf '%s\n' dataDir=./data clientPort=2181 > zoo.cfg
printf '%s\n' dataDir=./new clientPort=2182 > new.cfg
"$SERVER_COMMAND" config zoo.cfg &
server=$!
until ferrokeeper status zoo.cfg > status.log; do
  kill -0 "$server"
  sleep 0.05
done
ferrokeeper cli --quiet create /before "a value"
case $1 in
  '') ;;
  stopped) kill "$server"; wait "$server" ;;
  *) echo "unknown state: $1"; exit 1 ;;
esac
# The trace stays out of the recorded output.
exec 8>&2
BASH_XTRACEFD=8 exec bash -euxo pipefail example
