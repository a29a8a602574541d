#!/usr/bin/env bash
# The image in a real Docker engine: it takes the place of the official one, alone and in a compose file.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
. "$here/../kazoo/install.sh"
SERVER=ferrokeeper check_server
make_work
for tool in docker docker-compose busybox java jlink prometheus promtool; do command -v "$tool" > /dev/null || die "needs $tool"; done

start_engine
export FERROKEEPER WORK="$work" IMAGE=ferrokeeper:compat-$$ CLASSPATH_JAVA CLASSPATH_JAVA_MONITORED DOCKER_BUILDKIT=0 PYTHONDONTWRITEBYTECODE=1
CLASSPATH_JAVA=$(java_classpath "$ZK_VERSION")
CLASSPATH_JAVA_MONITORED=$(java_monitored_classpath)
"$project_root/docker/build" "$IMAGE" > "$work/build.log" 2>&1 || { cat "$work/build.log" >&2; die "no image"; }
status=0
PYTHONPATH="$tools/kazoo-$kazoo_version" "$tools/venv/bin/python" "$here/containers.py" "$@" || status=$?
docker image rm --force "$IMAGE" > /dev/null 2>&1 || true
exit $status
