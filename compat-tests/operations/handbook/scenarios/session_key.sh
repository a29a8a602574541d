# shellcheck shell=bash
# Turns the session key on, replaces it, and turns it off, while a client holds an ephemeral znode.
follow install set-up-an-ensemble
follow security secure-a-running-ensemble
for name in first second; do openssl rand -hex 32 | tee zk{1..3}/etc/$name.key > /dev/null; done
mkfifo commands
ferrokeeper cli < commands &> holder.log &
exec 3> commands
echo create -e /held >&3
until cli zk1 stat /held; do sleep 0.2; done

# Waits until the client writes in its first session.
holder_writes() {
  writes=$((${writes-0} + 1))
  until [ "$(cli zk1 get /held)" = $writes ]; do
    cli zk1 stat /held
    echo set /held $writes >&3
    sleep 0.2
  done
  fails grep 'wrong password' zk{1..3}.log
}
# That is what the page's pause waits for.
sed -i 's/sleep 40/holder_writes/' "procedures/session-keys change-the-session-key"

export old=zookeeper
for new in /etc/ferrokeeper/{first,second}.key zookeeper; do
  follow session-keys change-the-session-key
  holder_writes
  [ "$(grep sessionKey zk3/etc/zoo.cfg)" = "sessionKey.issue=$new" ]
  old=$new
done
