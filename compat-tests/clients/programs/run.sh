#!/usr/bin/env bash
# Kafka, Solr, HBase and ClickHouse on one ensemble of Java and Ferrokeeper members, which are replaced meanwhile.
#
#   programs/run.sh outage [TRIALS]    measures how soon Solr works again after a long outage
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../lib/env.sh"
: "${KAFKA_VERSION:=3.9.2}" "${SOLR_VERSION:=9.10.1}" "${HBASE_VERSION:=2.6.4-hadoop3}"
SERVER=ferrokeeper
check_server
ensemble_classpaths
CLASSPATH_KAFKA=$(maven_classpath "kafka-$KAFKA_VERSION" "org.apache.kafka:kafka_2.13:$KAFKA_VERSION" \
  org.slf4j:slf4j-simple:1.7.36)
CLASSPATH_SOLR=$(maven_classpath "solr-$SOLR_VERSION" "org.apache.solr:solr-core:$SOLR_VERSION" \
  org.eclipse.jetty:jetty-servlet:10.0.26 org.eclipse.jetty:jetty-server:10.0.26)
CLASSPATH_HBASE=$(maven_classpath "hbase-$HBASE_VERSION" "org.apache.hbase:hbase-server:$HBASE_VERSION" \
  "org.apache.hbase:hbase-client:$HBASE_VERSION")
# Debian's package would start a server of its own: only its program is taken.
find_clickhouse_server() {
  local dir="$COMPAT_CACHE/clickhouse-server"
  if [ ! -e "$dir" ]; then
    rm -rf "$dir.tmp" && mkdir "$dir.tmp"
    (cd "$dir.tmp" && apt-get -qq -o APT::Sandbox::User=root download clickhouse-server >&2 && dpkg-deb --extract ./*.deb .)
    mv "$dir.tmp" "$dir"
  fi
  echo "$dir/usr/sbin/clickhouse-server"
}
CLICKHOUSE_SERVER=$(one_at_a_time find_clickhouse_server)
python=$(clickhouse_engine)
make_work
export WORK="$work" CLASSPATH_KAFKA CLASSPATH_SOLR CLASSPATH_HBASE CLICKHOUSE_SERVER
export PYTHONPATH="$here/../lib:$here/../ensemble:$here/../clickhouse"
"$python" "$here/${1:-programs}.py" "${@:2}"
