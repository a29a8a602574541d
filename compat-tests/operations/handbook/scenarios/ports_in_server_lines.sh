# shellcheck shell=bash
# Secures an ensemble whose client ports listen on one address each, and goes all the way back. Two members have their
# plaintext port in the server.N line, and zk3 has it in zoo.cfg.

# expect_ports PORT...: each member has only these client ports, and only at its own address.
expect_ports() {
  local id
  for id in 1 2 3; do
    [ "$(client_ports zk$id)" = "${*/#/10.77.0.$id:}" ]
  done
}

for id in 1 2 3; do
  printf '%s\n' dataDir=/var/lib/ferrokeeper initLimit=10 syncLimit=5 "reconfigEnabled=${reconfig_enabled-false}" \
    'server.1=zk1:2888:3888;10.77.0.1:2181' 'server.2=zk2:2888:3888;10.77.0.2:2181' server.3=zk3:2888:3888 > zk$id/etc/zoo.cfg
  echo $id > zk$id/data/myid
done
printf '%s\n' clientPort=2181 clientPortAddress=10.77.0.3 >> zk3/etc/zoo.cfg
for id in 1 2 3; do ssh zk$id systemctl start; done
export FERROKEEPER_SERVER=zk1:2181,zk2:2181,zk3:2181
ferrokeeper ensemble --wait 5m
cli zk1 config | grep ^server > lines-before

follow security secure-a-running-ensemble
follow security create-the-super-user
follow security issue-certificates-and-passwords
# The page says to add the address for each member.
for id in 1 2 3; do configure zk$id secureClientPort=2182 secureClientPortAddress=10.77.0.$id; done
sed -i '/sleep 40/d' "procedures/security offer-tls-and-logins undo"
follow security offer-tls-and-logins
follow security use-tls-between-members
follow security close-the-plaintext-port
expect_ports 2182

follow security close-the-plaintext-port undo
expect_ports 2181 2182
follow security use-tls-between-members undo
follow security offer-tls-and-logins undo
expect_ports 2181
cli zk1 config | grep ^server | diff - lines-before
