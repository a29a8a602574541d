# shellcheck shell=bash
# shellcheck disable=SC2034,SC2154 # The procedures read these variables, and site.sh sets `port`.
# Without reconfiguration, an old voter returns to the standby site.
for id in 1 2 3 4 5 6; do
  printf '%s\n' dataDir=/var/lib/ferrokeeper clientPort=2181 tickTime=2000 initLimit=10 syncLimit=5 \
    server.{1=zk1,2=zk2,3=zk3}:2888:3888 server.{4=zk4,5=zk5,6=zk6}:2888:3888:observer > zk$id/etc/zoo.cfg
  echo $id > zk$id/data/myid
  ssh zk$id systemctl start
done
export FERROKEEPER_SERVER=zk4:$port,zk5:$port,zk6:$port
ferrokeeper ensemble --wait 5m
cli zk1 create /app data
settle zk{1..6}

crash zk1 zk2 zk3
for host in zk4 zk5 zk6; do
  while ferrokeeper status "$host:$port"; do sleep 0.05; done
done
follow standby-site fail-over-to-the-standby-site
follow lost-quorum continue-from-a-survivor
cli zk4 set /app later

sed -i '/^server\.[2-6]=/d' zk1/etc/zoo.cfg
grep '^server\.' zk4/etc/zoo.cfg >> zk1/etc/zoo.cfg
follow lost-quorum bring-a-server-back-without-reconfiguration decide
ferrokeeper status "zk4:$port" | grep 'Mode: leader'
follow lost-quorum bring-a-server-back-without-reconfiguration
ferrokeeper ensemble --wait 5m | grep '4 of 4 voters serve'
expect_value /app later zk1
