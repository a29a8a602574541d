#!/usr/bin/env bash
# ClickHouse's own engine, as a library from PyPI, with tables that live in the server. Arguments: names of tests.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
SERVER=ferrokeeper
check_server
make_work
python=$(clickhouse_engine)
# ClickHouse 25.8: the engine of today has no replicated databases without a port for other replicas.
find_older_engine() {
  local version=3.7.2
  local dir="$COMPAT_CACHE/chdb-$version"
  if [ ! -e "$dir" ]; then
    rm -rf "$dir.tmp"
    "$python" -m pip install -q --no-deps --target "$dir.tmp" "chdb==$version" >&2 && mv "$dir.tmp" "$dir" || return
  fi
  echo "$dir"
}
OLDER_ENGINE=$(one_at_a_time find_older_engine)
export OLDER_ENGINE FERROKEEPER WORK="$work" PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$here/../lib"
"$python" "$here/clickhouse.py" "$@"
