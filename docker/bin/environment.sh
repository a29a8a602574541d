# shellcheck shell=sh
# Finds the program and the configuration directory `conf`, and sources the files that ZooKeeper's scripts source there.
# zkServer.sh, zkCli.sh and zkCleanup.sh source this file, after setting `bin` to their own directory.
[ ! -x "${bin:?}/ferrokeeper" ] || : "${FERROKEEPER:=$bin/ferrokeeper}"
: "${FERROKEEPER:=ferrokeeper}"
# An unpacked archive has conf and logs beside bin.
[ ! -d "${bin%/*}/conf" ] || : "${ZOOCFGDIR:=${bin%/*}/conf}" "${ZOO_LOG_DIR:=${bin%/*}/logs}"
conf=${ZOOCFGDIR:-/etc/zookeeper/conf}
# In a read-only container, the entry point has written zoo.cfg to the fallback directory.
if [ ! -f "$conf/zoo.cfg" ] && [ -n "$ZOO_FALLBACK_DIR" ] && [ -d "$ZOO_FALLBACK_DIR/$(uname -n)" ]; then
  conf=$ZOO_FALLBACK_DIR/$(uname -n)
fi
for file in "$conf/zookeeper-env.sh" "$conf/java.env"; do
  # shellcheck source=/dev/null
  [ ! -f "$file" ] || . "$file"
done
export JVMFLAGS SERVER_JVMFLAGS CLIENT_JVMFLAGS
# Health checks call these scripts to ask the local server, so ignore the variables that point the tools elsewhere.
unset FERROKEEPER_SERVER FERROKEEPER_AUTH FERROKEEPER_CACERT FERROKEEPER_CERT FERROKEEPER_KEY

# Prints a key's value in the zoo.cfg that the caller has named in `file`. As in the server, the last line counts.
value() {
  [ -f "$file" ] || return 0
  sed -n "s/^[[:space:]]*$1[[:space:]]*[=:][[:space:]]*//p" "$file" | tail -n 1 | sed 's/[[:space:]]*$//'
}
