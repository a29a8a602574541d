#!/bin/bash
# Runs and manages the members of the Helm chart, one in each pod. The first pod founds the ensemble. Every other pod
# first follows without a vote, and then adds itself with `reconfig`, so the ensemble serves while it grows or shrinks.
#
#   ensemble.sh start          starts this pod's server
#   ensemble.sh shrink COUNT   removes all but the first COUNT members, before their pods are deleted
#   ensemble.sh recover        after the quorum is lost: makes this pod the only member, which the others then join
#   ensemble.sh admin ARGS     runs `ferrokeeper ARGS` against the ensemble, as the user `super`
#
#   POD_NAME           ENSEMBLE_NAME-0 for the first pod, and so on
#   ENSEMBLE_DOMAIN    the DNS suffix of the pods' names
#   ENSEMBLE_PORTS     each member's quorum and election ports, such as 2888:3888
#   ENSEMBLE_FIRST_ID  the first pod's server id
#   ENSEMBLE_SIZE      a file with the number of pods
#   ENSEMBLE_PASSWORD  the password of the user `super`, who runs `reconfig`
#   ENSEMBLE_SEED      instead of the password: a secret to derive the password from
#   ENSEMBLE_SETTINGS  a file with more lines for zoo.cfg, if any
set -euo pipefail
port=$ZOO_PORT_NUMBER
# The password is a hash of the seed, because the seed is a Kubernetes credential and must not leave the pod.
[ -z "${ENSEMBLE_SEED:-}" ] || ENSEMBLE_PASSWORD=$(sha256sum <<< "$ENSEMBLE_SEED" | cut -c 1-32)
# This file requests a recovery at the next start. It is not on the volume, so that the request does not outlive the pod.
confirmed=/tmp/recover

address() { echo "$ENSEMBLE_NAME-$1.$ENSEMBLE_DOMAIN"; }
ask() { echo "$2" | timeout 5 nc -w 2 "$1" "$port" 2> /dev/null || true; }
# Puts the SASL account into JVMFLAGS. A Kubernetes Job must first run the entry point, which writes java.env.
login() {
  [ -n "${POD_NAME:-}" ] || /docker-entrypoint.sh true
  # shellcheck source=/dev/null
  [ ! -f "$ZOO_CONF_DIR/java.env" ] || . "$ZOO_CONF_DIR/java.env"
  export JVMFLAGS
}
reconfig() {
  printf 'addauth digest super:%s\nreconfig %s\n' "$ENSEMBLE_PASSWORD" "$2" | zkCli.sh -server "$1:$port" --quiet 2>&1 || true
}
# line POD: prints the server.N line of the pod with that ordinal.
line() { echo "server.$((ENSEMBLE_FIRST_ID + $1))=$(address "$1"):$ENSEMBLE_PORTS:participant;$port"; }

# Prints the server.N lines for a pod that has no zoo.cfg yet, taken from the first member that responds. While no
# member exists, each pod tells the others over HTTP that it is new.
find_members() {
  local size new other answer said='' data_dir=/bitnami/zookeeper/data
  local log_dir=${ZOO_DATA_LOG_DIR:-$data_dir}
  size=$(cat "$ENSEMBLE_SIZE")
  if [ ! -d "$data_dir/ferrokeeper" ] && compgen -G "$data_dir/version-2/snapshot.*" > /dev/null; then
    # This volume comes from a Java server, so all pods are members already.
    for ((other = 0; other < size; other++)); do line $other; done
    return
  fi
  # Stand in for the AdminServer while waiting: the liveness probe passes, and the readiness probe fails.
  mkdir -p /tmp/new && echo new > /tmp/new/live
  busybox httpd -f -p "$ZOO_ADMIN_SERVER_PORT_NUMBER" -h /tmp/new > /dev/null &
  # shellcheck disable=SC2064 # Expand $! now, not at the exit.
  trap "kill $!" EXIT
  while :; do
    size=$(cat "$ENSEMBLE_SIZE") new=1
    for ((other = 0; other < size; other++)); do
      [ $other != "$pod" ] || continue
      answer=$(ask "$(address $other)" conf)
      if [[ $answer == *server.* ]]; then
        grep '^server\.' <<< "$answer"
        grep -q "^server\.$id=" <<< "$answer" || line "$pod"
        return
      fi
      answer=$(timeout 2 wget -q -O - "http://$(address $other):$ZOO_ADMIN_SERVER_PORT_NUMBER/live" 2> /dev/null || true)
      [ "$answer" != new ] || new=$((new + 1))
    done
    # Start a new ensemble only if all pods are new, because the first pod may merely have lost its volume.
    if [ "$pod" = 0 ] && [ $new = "$size" ]; then
      mkdir -p "$log_dir" && touch "$log_dir/initialize"
      line 0
      return
    fi
    [ "$said" = "$new" ] || echo "there is no ensemble yet; of $size pods $new say that they are new" >&2
    said=$new
    sleep 1
  done
}

# Waits until this server follows, and adds it to the ensemble as a voter.
join() {
  until ask localhost conf | grep -q "^server\.$id=.*:participant"; do
    [[ $(ask localhost srvr) != *Mode:* ]] || reconfig localhost "-add $(line "$pod")" > /dev/null
    sleep 1
  done
}

# store FROM FILE: joins the key and the certificate of a Kubernetes Secret into one PEM file.
store() { (umask 077 && cat "$1"/tls.{key,crt} > "$2.new") && mv "$2.new" "$2"; }
# renew FROM FILE: writes that file again whenever the Secret changes.
renew() {
  while sleep 5; do
    [ "$(cat "$1"/tls.{key,crt})" = "$(cat "$2")" ] || store "$1" "$2" || true
  done
}

# Prints the operator's settings, which are appended to zoo.cfg and so override earlier lines. Leaves out the keys that
# the chart needs for membership and probes.
settings() {
  local line key value
  while read -r line || [ -n "$line" ]; do
    [[ $line =~ ^([^=:[:space:]]*)[=:[:space:]]*(.*)$ ]]
    key=${BASH_REMATCH[1]} value=${BASH_REMATCH[2]}
    case $key in
      dataDir | dataLogDir | clientPort)
        # Ignoring another directory would leave its data behind.
        grep -qxF "$key=${value%/}" "$ZOO_CONF_DIR/zoo.cfg" ||
          { echo "configuration: $line contradicts the chart's $(grep "^$key=" "$ZOO_CONF_DIR/zoo.cfg")" >&2; exit 2; } ;;
      server.* | group.* | weight.* | dynamicConfigFile | peerType | reconfigEnabled | standaloneEnabled | \
        clientPortAddress | db.autocreate | admin.enableServer | admin.serverAddress | admin.serverPort | *.superDigest)
        echo "configuration: $key is ignored, because the chart sets it" >&2 ;;
      4lw.commands.whitelist) echo "$key=$value, conf" ;;
      *) echo "$line" ;;
    esac
  done < "$ENSEMBLE_SETTINGS"
}

start() {
  pod=${POD_NAME##*-}
  id=$((ENSEMBLE_FIRST_ID + pod))
  [ -z "${ZOO_TLS_CLIENT_ENABLE:-}" ] || export ZOO_CFG_client_certReload=true
  [ -z "${ZOO_TLS_QUORUM_ENABLE:-}" ] || export ZOO_CFG_sslQuorumReloadCertFiles=true
  for side in CLIENT QUORUM; do
    from=/certs/${side,,}
    [ -f "$from/tls.key" ] || continue
    store "$from" "/tmp/$side.pem"
    renew "$from" "/tmp/$side.pem" &
    export "ZOO_TLS_${side}_KEYSTORE_FILE=/tmp/$side.pem" "ZOO_TLS_${side}_KEYSTORE_TYPE=PEM" \
      "ZOO_TLS_${side}_TRUSTSTORE_FILE=$from/ca.crt" "ZOO_TLS_${side}_TRUSTSTORE_TYPE=PEM"
  done
  # Generate zoo.cfg anew from the current values, but keep the membership that the server has written there.
  mkdir -p "$ZOO_CONF_DIR"
  [ ! -f "$ZOO_CONF_DIR/zoo.cfg" ] || mv "$ZOO_CONF_DIR/zoo.cfg" "$ZOO_CONF_DIR/zoo.cfg.before"
  ZOO_SERVERS=$(grep -E '^(server\.|dynamicConfigFile=)' "$ZOO_CONF_DIR/zoo.cfg.before" 2> /dev/null || find_members)
  # Refuse an empty password, with which anybody could log in as the super user.
  digest=$(printf 'super:%s' "${ENSEMBLE_PASSWORD:?}" | sha1sum | cut -c 1-40 | xxd -r -p | base64)
  export ZOO_SERVERS ZOO_SERVER_ID=$id ZOO_RECONFIG_ENABLED=yes ZOO_STANDALONE_ENABLED=no
  # With db.autocreate=false, an empty member does not vote until a leader has sent it the data.
  export ZOO_CFG_db_autocreate=false "ZOO_CFG_DigestAuthenticationProvider_superDigest=super:$digest"
  export ZOO_4LW_COMMANDS_WHITELIST="${ZOO_4LW_COMMANDS_WHITELIST:-srvr, mntr, ruok}, conf"
  if [ -n "${ENSEMBLE_SETTINGS:-}" ]; then
    /docker-entrypoint.sh true
    settings >> "$ZOO_CONF_DIR/zoo.cfg"
  fi
  # A confirmation is valid for one start. If the recovery is refused, the server starts as before.
  if rm "$confirmed" 2> /dev/null; then
    /docker-entrypoint.sh "$0" run_recover --yes || true
  fi
  join &
  # The server inherits the background jobs and never reaps them. Ignoring SIGCHLD prevents zombies.
  trap '' CHLD
  exec /docker-entrypoint.sh zkServer.sh start-foreground
}

admin() {
  login
  export FERROKEEPER_SERVER=${FERROKEEPER_SERVER:-localhost:$port} FERROKEEPER_AUTH=digest:super:$ENSEMBLE_PASSWORD
  exec ferrokeeper "$@"
}

run_recover() {
  login
  ferrokeeper ensemble recover "$ZOO_CONF_DIR/zoo.cfg" --voters $((ENSEMBLE_FIRST_ID + ${POD_NAME##*-})) "$@"
}

# Requests a recovery at the next start, and restarts the container. A recovery needs a stopped server, and the container
# ends with the server.
recover() {
  local answer=yes
  run_recover --dry-run
  [ "${1:-}" = --yes ] || read -rp "Type yes to go on: " answer
  [ "$answer" = yes ] || { echo "not confirmed: nothing was changed" >&2; exit 1; }
  touch "$confirmed"
  echo "restarting the container: its log has the result"
  kill 1
}

shrink() {
  local pod members leaving answered size
  # Before the first installation there is no such file.
  size=$(cat "$ENSEMBLE_SIZE" 2> /dev/null || echo 0)
  # Try each of the remaining pods, because any one of them may be down.
  while :; do
    answered=
    for ((pod = 0; pod < $1; pod++)); do
      members=$(ask "$(address $pod)" conf)
      answered+=$members
      [[ $members == *server.* ]] || continue
      leaving=$(sed -n 's/^server\.\([0-9]*\)=.*/\1/p' <<< "$members" | awk -v first=$((ENSEMBLE_FIRST_ID + $1)) '$1 >= first')
      [ -n "$leaving" ] || return 0
      (login && reconfig "$(address $pod)" "-remove $(paste -sd , <<< "$leaving")")
      sleep 1
      continue 2
    done
    # No member serves. Wait for a quorum only if this Helm upgrade removes pods, so that a repair is not blocked.
    if [ -z "$answered" ] || [ "$size" -le "$1" ]; then
      echo "there is no ensemble that anybody could leave"
      return
    fi
    sleep 1
  done
}

"$@"
