#!/usr/bin/env bash
# walk.sh: runs the script `walk` of the working directory, in new network, mount and PID namespaces. The script
# has the programs of the directory `programs`.
#
# The script works in a tmpfs, so that neither a slow disk nor a full one changes what the commands print. The processes
# that the script starts end with this one.
set -eu
sandbox=$PWD
ip link set lo up
mkdir tmpfs
mount -t tmpfs -o size=100g none tmpfs
cd tmpfs
export HOME=$PWD

save_logs() {
  cd "$sandbox/tmpfs"
  find . -name ferrokeeper -prune -o \( -name '*.log' -o -name '*.out' \) -print | while read -r file; do
    cp "$file" "$sandbox/$(echo "${file#./}" | tr / -).log"
  done
}
trap save_logs EXIT

sudo() { "$@"; }

# Stands for the reader, who saves a program of the page in the current directory.
save_program() { cp "$sandbox/programs/$1" .; }

# The timeout is so long that a starved machine causes no election.
export SERVER_JVMFLAGS=-Dzookeeper.election.failureTimeoutMs=60000

exec 8>&2
BASH_XTRACEFD=8
set -x
# shellcheck disable=SC1091 # test_walks.py extracts the file from the page.
source "$sandbox/walk"
