#!/usr/bin/env bash
# example.sh STATE: runs the script `example` of the working directory, in new network and PID namespaces. The script
# finds `ferrokeeper` in its PATH, a `zoo.cfg`, and the `new.cfg` of a server without data. STATE is the word after
# `sh run` on the code fence:
#
#   (empty)   the server of zoo.cfg is running
#   stopped   the server is stopped, and has data
#   java      the server is stopped, and its data is in Java's format
#   ensemble  also, three members serve with the znode /before: zoo1.cfg to zoo3.cfg, with data in zoo1 to zoo3
#
# In an ensemble, `stop N...` stops members. All three must serve /before after the example, or those in its `--keep`.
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
  stopped | java | ensemble) kill "$server"; wait "$server" ;;
  *) echo "unknown state: $1"; exit 1 ;;
esac
if [ "$1" = java ]; then
  ferrokeeper export zoo.cfg java
  rm -r data
  mv java data
fi
if [ "$1" != ensemble ]; then
  exec bash -euxo pipefail example
fi

# The lock file of a running server has its process id.
stop() {
  local id
  for id; do kill "$(cat "zoo$id/ferrokeeper/state/LOCK")"; done
  for id; do flock "zoo$id/ferrokeeper/state/LOCK" flock "zoo$id/ferrokeeper/log/LOCK" true; done
}
export -f stop
# expect_before ID...
expect_before() {
  for id; do
    until ferrokeeper status "zoo$id.cfg" > status.log; do sleep 0.05; done
    until ferrokeeper cli -server "127.0.0.1:218$id" --quiet sync /; do sleep 0.05; done
    ferrokeeper cli -server "127.0.0.1:218$id" --quiet get /before
  done
}
for id in 1 2 3; do
  mkdir "zoo$id" && echo $id > "zoo$id/myid"
  printf '%s\n' "dataDir=./zoo$id" "clientPort=218$id" admin.enableServer=false tickTime=2000 initLimit=10 syncLimit=5 \
    election.failureTimeoutMs=60000 \
    server.1=127.0.0.1:2881:3881 server.2=127.0.0.1:2882:3882 server.3=127.0.0.1:2883:3883 > "zoo$id.cfg"
  ferrokeeper server "zoo$id.cfg" 2> "zoo$id.log" &
done
for id in 1 2 3; do
  until ferrokeeper status "zoo$id.cfg" > status.log; do sleep 0.05; done
done
ferrokeeper cli --quiet create /before "a value"
expect_before 1 2 3
bash -euxo pipefail example
members=$(sed -n 's/.*--keep \([0-9,]*\).*/\1/p' example | tr , ' ')
# shellcheck disable=SC2086 # A list of ids.
expect_before ${members:-1 2 3}
