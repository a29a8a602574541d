#!/usr/bin/env bash
# What the jars of Java's releases name, the server has to know. A new release goes into `lib/env.sh`.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
SERVER=ferrokeeper
make_work
jars=()
for version in "$ZK_VERSION_38" 3.9.5 "$ZK_VERSION_39" "$ZK_VERSION"; do
  jars+=("$(java_classpath "$version" | tr : '\n' | grep -F "/zookeeper-$version.jar")")
done
port=$(free_port)
start_server "$work/server" "$port" 4lw.commands.whitelist=mntr
python3 "$here/releases.py" "$FERROKEEPER" "$work/server" "$port" "${jars[@]}"
stop_server
