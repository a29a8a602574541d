# shellcheck shell=sh
# For zkServer.sh and zkCli.sh, which set `bin` to their directory: finds the program and the configuration directory
# `conf`, and reads the files that ZooKeeper's scripts read there.
[ ! -x "${bin:?}/ferrokeeper" ] || : "${FERROKEEPER:=$bin/ferrokeeper}"
: "${FERROKEEPER:=ferrokeeper}"
# An unpacked archive.
[ ! -d "${bin%/*}/conf" ] || : "${ZOOCFGDIR:=${bin%/*}/conf}" "${ZOO_LOG_DIR:=${bin%/*}/logs}"
conf=${ZOOCFGDIR:-/etc/zookeeper/conf}
# A container whose entry point could not write to that directory.
if [ ! -f "$conf/zoo.cfg" ] && [ -n "$ZOO_FALLBACK_DIR" ] && [ -d "$ZOO_FALLBACK_DIR/$(uname -n)" ]; then
  conf=$ZOO_FALLBACK_DIR/$(uname -n)
fi
for file in "$conf/zookeeper-env.sh" "$conf/java.env"; do
  # shellcheck source=/dev/null
  [ ! -f "$file" ] || . "$file"
done
export JVMFLAGS SERVER_JVMFLAGS CLIENT_JVMFLAGS
# Probes call these scripts, and mean this machine's server, wherever the variables point the tools.
unset FERROKEEPER_SERVER FERROKEEPER_AUTH FERROKEEPER_CACERT FERROKEEPER_CERT FERROKEEPER_KEY
