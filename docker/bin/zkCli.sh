#!/bin/sh
# The client under the name that scripts call.
conf=${ZOOCFGDIR:-/etc/zookeeper/conf}
# shellcheck source=/dev/null
[ ! -f "$conf/zookeeper-env.sh" ] || . "$conf/zookeeper-env.sh"
# shellcheck source=/dev/null
[ ! -f "$conf/java.env" ] || . "$conf/java.env"
export JVMFLAGS CLIENT_JVMFLAGS
exec "${FERROKEEPER:-ferrokeeper}" cli "$@"
