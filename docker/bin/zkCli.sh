#!/bin/sh
# The client under the name that scripts call.
bin=$(dirname "$(readlink -f "$0")")
# shellcheck source=/dev/null
. "$bin/environment.sh"
exec "$FERROKEEPER" cli "$@"
