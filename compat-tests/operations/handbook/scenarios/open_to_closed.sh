# shellcheck shell=bash
# Secures an ensemble and opens it again, while `orders` holds a lock with Curator and `billing` one with Kazoo. Both run
# the lock recipe. The directory `plain` has it with the recipes' client code, and `secure` with the security page's.
declare -A pid input held
deployments=0

# curator VERSION CLASS
curator() { JDK_JAVA_OPTIONS=$CURATOR_OPTIONS exec java -cp "$1:$LIBRARIES" "$2"; }
orders() { curator "$1" Lock; }
billing() { exec "$PYTHON" -u "$1/lock.py"; }

# while_alive PID COMMAND...: waits until the command succeeds, and fails if the process ends first.
while_alive() {
  until "${@:2}"; do
    kill -0 "$1"
    sleep 0.2
  done
}

contenders() { ferrokeeper tree find "/$1/locks" --ephemeral; }
has_waiter() { [ "$(contenders "$1" | wc -l)" = 2 ]; }

# deploy VERSION PORT [APPLICATION]: starts a new instance of each application, which waits for the lock until the old
# instance releases it. Fails if the old instance has lost its lock meanwhile.
deploy() {
  local app log new_input new_pid
  deployments=$((deployments + 1))
  for app in ${3-orders billing}; do
    log=$app-$deployments.log
    mkfifo "$log.in"
    sleep infinity > "$log.in" &
    new_input=$!
    FERROKEEPER_SERVER=zk1:$2,zk2:$2,zk3:$2/$app ZK_USER=$app $app "$1" < "$log.in" &> "$log" &
    new_pid=$!
    if [ -v "pid[$app]" ]; then
      contenders "$app" | grep -Fx "${held[$app]}"
      while_alive $new_pid has_waiter "$app"
      fails grep ^holding "$log"
      kill "${input[$app]}"
      wait "${pid[$app]}"
    fi
    while_alive $new_pid grep ^holding "$log"
    pid[$app]=$new_pid input[$app]=$new_input held[$app]=$(contenders "$app")
  done
}

# Prints how many clients the page's check lists.
left_behind() {
  follow security move-the-clients > listed
  sed -n 's/.*Clients: \([0-9]*\)  Members: 3 of 3/\1/p' listed
}
all_are_left_behind() { [ "$(left_behind)" = 2 ]; }

# Prints the attacks that succeed from any member's machine.
breaches() {
  ferrokeeper tree find / > znodes
  for host in zk1 zk2 zk3; do ssh $host "$PYTHON" -m operations.handbook.intruder; done | sort -u | xargs
}

# as APPLICATION COMMAND...
as() {
  env --unset=FERROKEEPER_AUTH FERROKEEPER_CERT="$1.pem" CLIENT_JVMFLAGS="-Djava.security.auth.login.config=$1.jaas" \
    ferrokeeper "${@:2}"
}

leads_again() { grep -x 'not leading' latch.log && [ "$(grep 'leading$' latch.log | tail -1)" = leading ]; }

# An ordinary zoo.cfg, without a final newline. Its sessions are long enough for a starved machine.
for id in 1 2 3; do
  printf '\n%s' dataDir=/var/lib/ferrokeeper clientPort=2181 initLimit=10 syncLimit=5 minSessionTimeout=30000 \
    server.1=zk1:2888:3888 server.2=zk2:2888:3888 server.3=zk3:2888:3888 > zk$id/etc/zoo.cfg
  echo $id > zk$id/data/myid
  ssh zk$id systemctl start
done
export FERROKEEPER_SERVER=zk1:2181,zk2:2181,zk3:2181
ferrokeeper ensemble --wait 5m
for app in orders billing; do ferrokeeper create --parents /$app/password secret; done
deploy plain 2181
FERROKEEPER_SERVER=$FERROKEEPER_SERVER/orders curator plain Leader &> latch.log &
latch=$!
while_alive $latch grep -x leading latch.log

follow security secure-a-running-ensemble
follow security create-the-super-user
follow security issue-certificates-and-passwords
follow security offer-tls-and-logins
while_alive $latch leads_again
candidate=$(ferrokeeper tree find /orders/leaders --ephemeral --long | grep -o '0x[0-9a-f]*')
kill -KILL $latch
ferrokeeper session kill "$candidate"
follow security use-tls-between-members

# The intruder's methods and the page's checks find what is still open.
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=operator -keyout forged.pem -out forged.crt
cat forged.crt >> forged.pem
breaches > found
[ "$(cat found)" = "admin children client dashboard election quorum secure-client session" ]
ferrokeeper tree find / --open | diff - znodes
while_alive "${pid[orders]}" all_are_left_behind

deploy secure 2182
[ "$(left_behind)" = 0 ]
follow security require-logins
ZK_PROTECT=1 deploy secure 2182
follow security protect-the-znodes
follow security close-the-plaintext-port
[ "$(grep -c 'binding to port.*:2182' zk1.log)" = 3 ]

# No session has expired but the one that was killed above.
ssh zk1 ferrokeeper history /etc/ferrokeeper/zoo.cfg > transactions
grep "$candidate" transactions
grep -v "$candidate" transactions | fails grep expireSession

# One application's leak does not keep the other from taking its lock.
follow quotas set-quotas
for bytes in 500000 0; do
  FERROKEEPER_SERVER=$FERROKEEPER_SERVER/billing ZK_USER=billing ZK_PROTECT=1 PYTHONPATH=$PYTHONPATH:secure \
    "$PYTHON" -m operations.handbook.leak $bytes
done
ZK_PROTECT=1 deploy secure 2182 orders
fails as billing set /zookeeper/quota/billing/zookeeper_limits count=-1,bytes=-1
as billing rm --recursive /billing/leak
ZK_PROTECT=1 deploy secure 2182 billing

ferrokeeper tree find / --open | diff - /dev/null
[ "$(as orders get /orders/password)" = secret ]
fails as billing get /orders/password
fails as billing rm /orders/password
# Strangers stay out even where an application forgets the ACL.
as orders create /orders/forgotten secret
breaches > found
[ "$(cat found)" = "" ]
grep 'refusing a client without the required login: 10.77.0.1:' zk1.log

follow quotas set-quotas undo
follow security close-the-plaintext-port undo
deploy secure 2182
follow security protect-the-znodes undo
follow security require-logins undo
deploy plain 2181
follow security use-tls-between-members undo
follow security offer-tls-and-logins undo
follow security issue-certificates-and-passwords undo
follow security create-the-super-user undo
fails grep jaas zk1/default/ferrokeeper
deploy plain 2181
breaches > found
[ "$(cat found)" = "admin children client dashboard election quorum" ]
