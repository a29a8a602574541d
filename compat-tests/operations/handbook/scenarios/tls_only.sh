# shellcheck shell=bash
export no_proxy='*'

follow install set-up-an-ensemble
follow security secure-a-running-ensemble
follow security issue-certificates-and-passwords
record security offer-tls-and-logins
application zk5 zk1 alice watch
record security move-the-clients
end_applications alice
prepare 4
follow change-members add-a-member
ferrokeeper ensemble --wait 5m | grep 'server 4: a plaintext port is open'

export ids="1 2 3 4"
follow security use-tls-between-members
ferrokeeper ensemble --wait 5m | grep 'portUnification keeps'
follow security close-the-plaintext-port
ferrokeeper ensemble --wait 5m > health
fails grep plaintext health
fails grep 'session key' health
for host in zk{1..4}; do fails listens "$host" 2181; done

follow security secure-the-adminserver
fails curl --fail --cacert member-ca.pem https://zk1:8080/commands/ruok
fails curl --fail --cacert member-ca.pem --cert orders.pem https://zk1:8080/commands/ruok
fails curl --fail http://zk1:8080/commands/ruok

follow security close-the-plaintext-port undo
for host in zk{1..4}; do listens "$host" 2181; done
follow security close-the-plaintext-port

prepare 5
ferrokeeper ensemble add 5 zk5 --secure-client-port 2185 --wait 0 > zk5/etc/zoo.cfg
grep -x 'server.5=zk5:2888:3888:observer;;0.0.0.0:2185' zk5/etc/zoo.cfg
ssh zk5 ferrokeeper config check /etc/ferrokeeper/zoo.cfg
ferrokeeper ensemble add 6 zk6 --client-port 2186 --wait 0 2>&1 | grep '^warning: server 6 has a plaintext port'
