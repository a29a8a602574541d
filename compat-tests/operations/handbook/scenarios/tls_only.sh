# shellcheck shell=bash
fails() { if "$@"; then return 1; fi; }
export no_proxy='*'

new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
openssl req -x509 "${new_key[@]}" -subj /CN=CA -keyout ca.key -out trusted.pem
for who in server client; do
  openssl req "${new_key[@]}" -subj /CN=$who -keyout $who.pem -out $who.csr
  openssl x509 -req -in $who.csr -CA trusted.pem -CAkey ca.key -CAcreateserial \
    -extfile <(echo subjectAltName=DNS:zk1,DNS:zk2,DNS:zk3,DNS:zk4) >> $who.pem
done
for host in zk{1..5}; do cp server.pem trusted.pem "$host/etc"; done
stores="ssl.keyStore.location=/etc/ferrokeeper/server.pem ssl.trustStore.location=/etc/ferrokeeper/trusted.pem"
sed -i "s|clientPort=2181|& secureClientPort=2182 $stores|" "procedures/operations set-up-an-ensemble"
follow operations set-up-an-ensemble
follow operations add-a-member
ferrokeeper ensemble --wait 5m | grep 'server 4: a plaintext port is open'

follow security close-the-plaintext-port
ssh zk4 systemctl restart
ferrokeeper ensemble --wait 5m > health
fails grep plaintext health
for host in zk{1..4}; do fails listens "$host" 2181; done

follow security secure-the-adminserver
fails curl --fail --cacert trusted.pem https://zk1:8080/commands/ruok
fails curl --fail http://zk1:8080/commands/ruok

ferrokeeper ensemble add 5 zk5 --secure-client-port 2185 --wait 0 > zk5/etc/zoo.cfg
grep -x 'server.5=zk5:2888:3888:observer;;0.0.0.0:2185' zk5/etc/zoo.cfg
echo 5 > zk5/data/myid
ssh zk5 ferrokeeper config check /etc/ferrokeeper/zoo.cfg
ferrokeeper ensemble add 6 zk6 --client-port 2186 --wait 0 2>&1 | grep '^warning: server 6 has a plaintext port'
