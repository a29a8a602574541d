#!/bin/sh
# The Go client's own tests start each server with `zkServer.sh start-foreground CONFIG`.
set -eu
if [ $# -ne 2 ] || [ "$1" != start-foreground ]; then
  echo "$0: unexpected arguments: $*" >&2
  exit 2
fi
# Each test deletes its servers' directories, so the log goes to the sandbox.
directory=$(dirname "$2")
ln -sf "$WORK/$(echo "${directory#"$TMPDIR"/}" | tr / -).log" "$directory/server.log"
JVMFLAGS=${SERVER_JVMFLAGS:-} exec "$SERVER_COMMAND" config "$2"
