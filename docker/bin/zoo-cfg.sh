#!/bin/bash
# Prints the zoo.cfg that the environment asks for. `ZOO_TICK_TIME` (the official image, Bitnami's) and
# `ZOOKEEPER_TICK_TIME` (Confluent's) become the key `tickTime`, and so on. `key_of` lists the irregular names. An unknown
# variable causes a warning, or stops the start if its name suggests authentication, ACLs or TLS.
#
# IMAGE selects the defaults: official, bitnami or confluent.
set -euo pipefail
shopt -s extglob

keys="tickTime initLimit syncLimit maxClientCnxns maxCnxns minSessionTimeout maxSessionTimeout globalOutstandingLimit
  clientPort clientPortAddress secureClientPort client.portUnification standaloneEnabled reconfigEnabled peerType
  quorumListenOnAllIPs electionAlg cnxTimeout leaderServes syncEnabled preAllocSize snapCount forceSync
  fsync.warningthresholdms autopurge.purgeInterval autopurge.snapRetainCount jute.maxbuffer skipACL
  4lw.commands.whitelist admin.enableServer admin.serverAddress admin.serverPort admin.idleTimeout admin.commandURL
  serverCnxnFactory X509AuthenticationProvider.superUser sslQuorum
  requireClientAuthScheme jaasLoginRenew"
for key in authProvider clientAuth ciphersuites enabledProtocols hostnameVerification crl ocsp \
  handshakeDetectionTimeoutMillis context.supplier.class {keyStore,trustStore}.{location,password,type}; do
  keys+=" ssl.$key ssl.quorum.$key"
done
declare -A key_of=(
  [PORTNUMBER]=clientPort [AUTOPURGEINTERVAL]=autopurge.purgeInterval [AUTOPURGERETAINCOUNT]=autopurge.snapRetainCount
  [ADMINSERVERENABLED]=admin.enableServer [ENABLEADMINSERVER]=admin.enableServer [ADMINSERVERPORTNUMBER]=admin.serverPort
  [LISTENALLIPSENABLED]=quorumListenOnAllIPs [FIPSMODE]=fips-mode [SSLOCPS]=ssl.ocsp [SSLQUORUMOCPS]=ssl.quorum.ocsp
)
for key in $keys; do
  letters=${key//./}
  key_of[${letters^^}]=$key
done

declare -A config=()
jaas=
say() { echo "$*" >&2; }
stop() { say "$*"; exit 2; }
is_on() { [[ ${!1:-} == @(1|[Yy][Ee][Ss]|[Tt][Rr][Uu][Ee]) ]]; }
list() { tr ',;' '  ' <<< "${!1:-}"; }
quoted() { sed 's/[\\"]/\\&/g; s/.*/"&"/' <<< "$1"; }

# accounts SECTION USERS PASSWORDS: adds a JAAS section with accounts. USERS and PASSWORDS name variables with lists.
accounts() {
  local users passwords i
  read -ra users <<< "$(list "$2")"
  read -ra passwords <<< "$(list "$3")"
  [ ${#users[@]} -gt 0 ] || stop "$2 names nobody who may log in"
  [ ${#users[@]} -eq ${#passwords[@]} ] || stop "$2 and $3 are not of the same length"
  section "$1" "$(for i in "${!users[@]}"; do echo "user_${users[i]}=$(quoted "${passwords[i]}")"; done)"
}
login() { section "$1" "username=$(quoted "${!2:-}") password=$(quoted "${!3:-}")"; }
section() {
  jaas+="$1 { org.apache.zookeeper.server.auth.DigestLoginModule required"$'\n'"$2; };"$'\n'
}
# store SIDE PREFIX: sets the key store and the trust store from ZOO_TLS_CLIENT_* or ZOO_TLS_QUORUM_*.
store() {
  local name kind part
  for kind in keyStore trustStore; do
    for part in FILE=location TYPE=type PASSWORD=password; do
      name=ZOO_TLS_$1_${kind^^}_${part%=*}
      [ -z "${!name:-}" ] || config[$2.$kind.${part#*=}]=${!name}
    done
  done
}

case $IMAGE in
  official)
    config=([tickTime]=2000 [initLimit]=5 [syncLimit]=2 [maxClientCnxns]=60 [standaloneEnabled]=true
      [autopurge.snapRetainCount]=3 [autopurge.purgeInterval]=0 [admin.enableServer]=true)
    # Kubernetes sets ZOO_PORT=tcp://... for a service called zoo.
    [[ ${ZOO_PORT:-} == +([0-9]) ]] && port=$ZOO_PORT || port=2181
    : "${ZOO_SERVERS:=server.1=localhost:2888:3888;$port}" ;;
  bitnami)
    config=([tickTime]=2000 [initLimit]=10 [syncLimit]=5 [maxClientCnxns]=60 [clientPort]=2181
      [admin.enableServer]=true [4lw.commands.whitelist]='srvr, mntr') ;;
  confluent)
    config=([initLimit]=10 [syncLimit]=5 [admin.enableServer]=true) ;;
esac
config[dataDir]=$ZOO_DATA_DIR
config[dataLogDir]=$ZOO_DATA_LOG_DIR

for name in $(compgen -e); do
  value=${!name}
  [ -n "$value" ] || continue
  # Skip the variables that Kubernetes sets for each service, one of which may be called zookeeper.
  case $name=$value in *=tcp://* | *_SERVICE_@(HOST|PORT*)=* | *_PORT_+([0-9])_*) continue ;; esac
  case $name in
    ZOO_CFG_EXTRA) for entry in $value; do config[${entry%%=*}]=${entry#*=}; done ;;
    ZOO_CFG_*) key=${name#ZOO_CFG_} config[${key//_/.}]=$value ;;
    ZOO_@(MY|SERVER)_ID | ZOOKEEPER_SERVER_ID | ZOO_*_DIR | ZOOCFG* | KAFKA_OPTS) ;;
    ZOO_@(LOG_LEVEL|LOG4J_PROP|HC_TIMEOUT) | ZOOKEEPER_LOG4J_ROOT_LOGLEVEL) ;;
    ZOO_@(SERVERS|PORT) | ZOOKEEPER_@(SERVERS|GROUPS|WEIGHTS|SASL_ENABLED)) ;;
    ZOOKEEPER_AUTH_PROVIDER_*) key=${name#*PROVIDER_} config[authProvider.${key,,}]=$value ;;
    ZOO_ENABLE_PROMETHEUS_METRICS | ZOO_PROMETHEUS_METRICS_PORT_NUMBER) ;;
    ZOO_ENABLE_?(QUORUM_)AUTH | ZOO_@(CLIENT|QUORUM_LEARNER)_@(USER|PASSWORD) | ZOO_?(QUORUM_)SERVER_@(USERS|PASSWORDS)) ;;
    ZOO_TLS_@(PORT_NUMBER|CLIENT_AUTH|QUORUM_CLIENT_AUTH|@(CLIENT|QUORUM)_@(ENABLE|*STORE_@(FILE|TYPE|PASSWORD)))) ;;
    ALLOW_ANONYMOUS_LOGIN)
      is_on "$name" || is_on ZOO_ENABLE_AUTH || stop "$name=$value needs ZOO_ENABLE_AUTH=yes: without it anybody may connect" ;;
    ZOO_* | ZOOKEEPER_*)
      letters=${name#*_}
      key=${key_of[${letters//_/}]:-}
      if [ -n "$key" ]; then
        case $name=${value,,} in ZOO_*=yes | ZOO_FIPS_MODE=1) value=true ;; ZOO_*=no) value=false ;; esac
        config[$key]=$value
      elif [[ $name == *@(AUTH|SASL|SSL|TLS|ACL|PASSWORD)* ]] && [[ ${value,,} != @(no|false) ]]; then
        stop "$name is unknown here, and it would not be safe to ignore it"
      else
        say "$name has no effect here"
      fi ;;
    KAFKA_* | ZK_SERVER_HEAP) say "$name has no effect here" ;;
  esac
done

# Variables that name no client port were written for the official image of 3.4, which added the port itself.
is_3_4=
if [[ $IMAGE == official && $ZOO_SERVERS != *';'* && -z ${config[clientPort]:-}${config[secureClientPort]:-} ]]; then
  config[clientPort]=$port
  is_3_4=yes
fi
# Keep the defaults of 3.4: no AdminServer that other hosts can reach, and these four-letter commands.
if [[ $is_3_4 || $ZOO_DATA_DIR == /opt/zookeeper-3.4* ]]; then
  : "${config[admin.serverAddress]:=127.0.0.1}"
  [[ ${JVMFLAGS:-}${SERVER_JVMFLAGS:-} == *4lw.commands* ]] ||
    : "${config[4lw.commands.whitelist]:=conf,cons,crst,dump,envi,gtmk,isro,mntr,ruok,srst,srvr,stat,stmk,wchs}"
fi

if is_on ZOO_ENABLE_PROMETHEUS_METRICS; then
  config[metricsProvider.className]=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
  config[metricsProvider.httpPort]=${ZOO_PROMETHEUS_METRICS_PORT_NUMBER:-7000}
fi
if is_on ZOO_TLS_CLIENT_ENABLE; then
  config[secureClientPort]=${ZOO_TLS_PORT_NUMBER:-3181}
  config[ssl.clientAuth]=${ZOO_TLS_CLIENT_AUTH:-need}
  store CLIENT ssl
fi
if is_on ZOO_TLS_QUORUM_ENABLE; then
  config[sslQuorum]=true
  config[ssl.quorum.clientAuth]=${ZOO_TLS_QUORUM_CLIENT_AUTH:-need}
  store QUORUM ssl.quorum
fi
if is_on ZOO_ENABLE_AUTH; then
  # This is stricter than Bitnami's image, which protects the znodes of the first start, and admits anonymous clients.
  config[authProvider.1]=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
  config[sessionRequireClientSASLAuth]=true
  accounts Server ZOO_SERVER_USERS ZOO_SERVER_PASSWORDS
  [ -z "${ZOO_CLIENT_USER:-}" ] || login Client ZOO_CLIENT_USER ZOO_CLIENT_PASSWORD
fi
if is_on ZOO_ENABLE_QUORUM_AUTH; then
  for key in enableSasl learnerRequireSasl serverRequireSasl; do config[quorum.auth.$key]=true; done
  accounts QuorumServer ZOO_QUORUM_SERVER_USERS ZOO_QUORUM_SERVER_PASSWORDS
  login QuorumLearner ZOO_QUORUM_LEARNER_USER ZOO_QUORUM_LEARNER_PASSWORD
fi
if [ -n "$jaas" ]; then
  (umask 077 && printf %s "$jaas" > "$ZOO_CONF_DIR/jaas.conf")
  # Read by zkServer.sh and zkCli.sh.
  echo "JVMFLAGS=\"\${JVMFLAGS:-} -Djava.security.auth.login.config=$ZOO_CONF_DIR/jaas.conf\"" > "$ZOO_CONF_DIR/java.env"
fi
# By default the AdminServer listens only on loopback. In a container, publishing the port decides who can reach it.
[ "${config[admin.enableServer]}" != true ] || : "${config[admin.serverAddress]:=0.0.0.0}"

for key in "${!config[@]}"; do echo "$key=${config[$key]}"; done | sort

# Print the members. The official image lists them as server.1=host:2888:3888;2181. Bitnami's has host:2888:3888::1, or
# host:2888:3888 with the position as the id, and runs standalone if the list has only one entry.
if [[ ${ZOO_SERVERS:-} == *=* ]]; then
  for server in $ZOO_SERVERS; do echo "$server"; done
else
  read -ra servers <<< "$(list ZOO_SERVERS)"
  [ ${#servers[@]} -gt 1 ] || servers=()
  for i in "${!servers[@]}"; do
    server=${servers[i]}
    id=${server##*::}
    [ "$id" != "$server" ] || id=$((i + 1))
    echo "server.$id=${server%%::*};${config[clientPort]}"
  done
fi
for key in server group weight; do
  i=0
  for value in $(list "ZOOKEEPER_${key^^}S"); do i=$((i + 1)) && echo "$key.$i=$value"; done
done
