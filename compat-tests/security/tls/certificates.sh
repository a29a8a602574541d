#!/usr/bin/env bash
# Makes the keys and certificates of the TLS tests, with openssl.
#
#   certificates.sh DIR PORT
#
# The CA `ca` issues server, bob, carol, revoked, expired and elsewhere (for another host). The CA `other` issues
# mallory. NAME.pem and NAME.p12 are key stores; ca.pem and other.pem are trust stores. Every password is `secret`.
# The certificates name http://127.0.0.1:PORT/revoked.crl as their CRL distribution point.
set -euo pipefail
mkdir -p "$1"
cd "$1"
crl_url=http://127.0.0.1:$2/revoked.crl
password=secret

make_ca() { # name
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj "/O=Test/CN=$1" \
    -addext keyUsage=keyCertSign,cRLSign -keyout "$1.key" -out "$1.crt" 2> /dev/null
}

certify() { # name, CA, subject, alternative names, extra arguments of openssl ca
  local name=$1 ca=$2 subject=$3 alternatives=$4; shift 4
  openssl req -new -newkey "${KEY:-rsa:2048}" ${CURVE:+-pkeyopt ec_paramgen_curve:$CURVE} -nodes -subj "$subject" \
    -keyout "$name.key" -out "$name.csr" 2> /dev/null
  {
    echo "basicConstraints=CA:FALSE"
    echo "extendedKeyUsage=serverAuth,clientAuth"
    [ -z "$alternatives" ] || echo "subjectAltName=$alternatives"
    echo "crlDistributionPoints=URI:$crl_url"
  } > "$name.ext"
  openssl ca -batch -notext -config ca.cnf -name "ca_$ca" -in "$name.csr" -out "$name.crt" -extfile "$name.ext" \
    -preserveDN "$@" 2> /dev/null
}

stores() { # name, CA
  local name=$1 ca=$2
  openssl pkcs8 -topk8 -nocrypt -in "$name.key" -out "$name.pkcs8"
  cat "$name.crt" "$name.pkcs8" > "$name.pem"
  openssl pkcs12 -export -name "$name" -in "$name.crt" -inkey "$name.key" -certfile "$ca.crt" -passout "pass:$password" \
    -out "$name.p12"
}

for ca in ca other; do
  make_ca "$ca"
  cp "$ca.crt" "$ca.pem"
  mkdir -p "db_$ca"
  : > "db_$ca/index"
  echo 01 > "db_$ca/serial"
  echo 01 > "db_$ca/crlnumber"
  cat >> ca.cnf <<CNF
[ca_$ca]
database=db_$ca/index
serial=db_$ca/serial
crlnumber=db_$ca/crlnumber
new_certs_dir=db_$ca
certificate=$ca.crt
private_key=$ca.key
default_md=sha256
default_days=36500
default_crl_days=36500
policy=policy
unique_subject=no
CNF
done
printf '[policy]\ncommonName=supplied\norganizationName=optional\norganizationalUnitName=optional\n' >> ca.cnf

certify server ca "/O=Test/CN=server" "DNS:localhost,IP:127.0.0.1,IP:::1"
KEY=ec CURVE=P-256 certify bob ca "/O=Example, Inc/OU=dev/CN=bob" ""
KEY=ec CURVE=P-256 certify carol ca "/O=Test/CN=carol" ""
KEY=ec CURVE=P-256 certify revoked ca "/O=Test/CN=revoked" ""
KEY=ec CURVE=P-256 certify expired ca "/O=Test/CN=expired" "" -startdate 20200101000000Z -enddate 20210101000000Z
KEY=ec CURVE=P-256 certify elsewhere ca "/O=Test/CN=elsewhere" "DNS:elsewhere.example"
KEY=ec CURVE=P-256 certify mallory other "/O=Test/CN=mallory" "DNS:localhost,IP:127.0.0.1"
for name in server bob carol revoked expired elsewhere; do stores "$name" ca; done
stores mallory other
openssl ca -config ca.cnf -name ca_ca -revoke revoked.crt 2> /dev/null
openssl ca -config ca.cnf -name ca_ca -gencrl -out revoked.crl.pem 2> /dev/null
openssl crl -in revoked.crl.pem -outform DER -out revoked.crl
openssl pkcs8 -topk8 -v2 aes-256-cbc -passout "pass:$password" -in bob.key -out bob.encrypted
cat bob.encrypted bob.crt > bob-encrypted.pem
echo "$password" > password
