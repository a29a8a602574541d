#!/usr/bin/env bash
# example.sh GIVEN: runs the file `example` of this directory, in a network namespace. It finds `ferrokeeper`, a `zoo.cfg`,
# and a `new.cfg` of a server without data. GIVEN is what stands behind `sh run`:
#
#   (nothing)   the server of zoo.cfg runs
#   stopped     it does not; it has data
#   java        its data are those of a Java server
#
# When this process ends, all that the example has started is killed.
set -euo pipefail
ip link set lo up
printf '%s\n' dataDir=./data clientPort=2181 > zoo.cfg
printf '%s\n' dataDir=./new clientPort=2182 > new.cfg
ferrokeeper server zoo.cfg 2> server.log &
server=$!
until ferrokeeper status zoo.cfg > status; do
  kill -0 "$server" || { cat server.log; exit 1; }
  sleep 0.05
done
ferrokeeper cli --quiet create /before "a value"
case $1 in
  '') ;;
  stopped | java) kill "$server"; wait "$server" ;;
  *) echo "no example can ask for '$1'"; exit 1 ;;
esac
if [ "$1" = java ]; then
  ferrokeeper export zoo.cfg java
  rm -r data
  mv java data
fi
bash -euo pipefail example
