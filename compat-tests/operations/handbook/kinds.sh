# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # site.sh and the procedures share these variables.
# The kinds of site on which a scenario runs. site.sh includes this file.
#
#   open     as "Set up an ensemble" leaves it
#   secured  as "Secure a running ensemble" leaves it, and the members also log in to each other
#   flags    requires logins only by flags in the service's environment, as is usual with ZooKeeper, and has a TTL znode
is_set_up=false
DIGEST_MODULE="org.apache.zookeeper.server.auth.DigestLoginModule required"

set_up() {
  "set_up_$kind"
  [ "$kind" = open ] || cli zk1 create /public readable
  is_set_up=true
  expect_secured_after "install set-up-an-ensemble"
}

set_up_open() { follow install set-up-an-ensemble; }

set_up_secured() {
  set_up_open
  for app in orders billing; do cli zk1 create /$app; done
  follow security secure-a-running-ensemble
  # Other scenarios test the rolling restarts, which take longer.
  # shellcheck disable=SC2317 # The procedures call it.
  restart_with() {
    for id in $ids; do ssh "zk$id" "systemctl stop"; done
    for id in $ids; do configure "zk$id" "$@"; done
    for id in $ids; do ssh "zk$id" "systemctl start"; done
    ferrokeeper ensemble --wait 5m
  }
  follow security create-the-super-user
  follow security issue-certificates-and-passwords
  printf '%s\n' "QuorumServer { $DIGEST_MODULE user_member=\"secret\"; };" \
    "QuorumLearner { $DIGEST_MODULE username=\"member\" password=\"secret\"; };" | tee --append zk{1..3}/etc/server.jaas
  # `ensemble add` does not print a password.
  for id in $ids; do configure "zk$id" quorum.auth.{enableSasl,learnerRequireSasl,serverRequireSasl}=true ssl.trustStore.password=secret; done
  follow security offer-tls-and-logins
  follow security use-tls-between-members
  follow security require-logins
  follow security protect-the-znodes
  follow security close-the-plaintext-port
}

set_up_flags() {
  local name flags=(
    -Djava.security.auth.login.config=/etc/default/server.jaas
    -Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
    -Dzookeeper.sessionRequireClientSASLAuth=true
    -Dzookeeper.extendedTypesEnabled=true
  )
  echo "SERVER_JVMFLAGS=\"${flags[*]}\"" | tee zk{1..3}/default/ferrokeeper
  echo "Server { $DIGEST_MODULE user_operator=\"secret\" user_orders=\"secret\"; };" | tee zk{1..3}/default/server.jaas
  for name in operator orders; do
    echo "Client { $DIGEST_MODULE username=\"$name\" password=\"secret\"; };" > $name.jaas
  done
  export CLIENT_JVMFLAGS=-Djava.security.auth.login.config=$SITE/operator.jaas
  set_up_open
  cli zk1 create -t 3600000 /expiring data
}

# wipe HOST: puts a new machine with the package in the place of a stopped one.
wipe() {
  find "$1"/{etc,data,default,systemd} -mindepth 1 -delete
  touch "$1/default/ferrokeeper"
}

# prepare ID...: follows "Prepare a machine", and defines the function that starts an added member.
prepare() {
  local id drop_in=systemd/system/ferrokeeper.service.d/limits.conf
  install -D /dev/null zk1/$drop_in
  follow change-members prepare-a-machine decide
  new_ids=$*
  [ "$kind" != flags ] || files+=" /etc/default/server.jaas"
  follow change-members prepare-a-machine
  for id; do
    [ -e "zk$id/$drop_in" ]
    [ ! -e "zk$id/etc/server.pem" ]
  done
  if [ -e zk1/etc/server.pem ]; then
    follow tls issue-a-certificate-for-a-new-member
  fi
  follow change-members add-a-member define
}

# expect_secured_after PROCEDURE: each running member refuses strangers, and serves an application. A member has one
# client port, and no other address at which a stranger could try.
expect_secured_after() {
  local host certificate=(${FERROKEEPER_CERT:+FERROKEEPER_CERT=orders.pem})
  if [ "$kind" = open ] || ! $is_set_up; then return; fi
  case $1 in
    # These start no member, and the ensemble may be down.
    *" decide" | *" define" | *" compare" | *prepare-a-machine | *for-a-new-member) return ;;
    *fail-over-to-the-standby-site | *restore-an-ensemble | *choose-a-history) return ;;
  esac
  for host in zk{1..6}; do
    if flock --nonblock "$host/pid" true; then continue; fi
    [[ $(client_ports "$host") =~ ^[^\ ]*:$port$ ]]
    [ "$(read_public "$host" "${certificate[@]}" CLIENT_JVMFLAGS=-Djava.security.auth.login.config=orders.jaas)" = readable ]
    fails read_public "$host" "${certificate[@]}" 2> refusal
    grep -i 'login\|log in\|auth' refusal
    if [ "$kind" = secured ]; then
      fails read_public "$host" 2> refusal
      grep 'requires a client certificate' refusal
      grep -x ssl.trustStore.password=secret "$host/etc/zoo.cfg"
    fi
  done
}

# read_public HOST [VARIABLE=VALUE]...: reads an open znode, with no other credentials than these.
read_public() {
  env --unset=FERROKEEPER_{AUTH,CERT} --unset=CLIENT_JVMFLAGS "${@:2}" ferrokeeper get /public --server "$1:$port"
}
