#!/usr/bin/env bash
# Regenerates src/security/testdata: some of the files of stores.sh, and certificates with unusual subjects.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
to=$(cd "$here/../../.." && pwd)/src/security/testdata
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$to"
"$here/stores.sh" "$work"
for file in ca.{pem,jks,p12} server.{pem,jks,p12} bob.pem bob-encrypted.pem mallory.pem expired.pem elsewhere.pem \
  revoked.pem revoked.crl; do
  cp "$work/$file" "$to/"
done
# A trust store as OpenSSL writes it, and key stores with legacy ciphers.
openssl pkcs12 -export -nokeys -in "$work/ca.crt" -passout pass:secret -out "$to/unmarked.p12"
openssl pkcs12 -export -legacy -name bob -in "$work/bob.crt" -inkey "$work/bob.key" -passout pass:secret \
  -out "$to/legacy.p12"
openssl pkcs12 -export -legacy -macalg sha512 -keypbe PBE-SHA1-RC2-128 -certpbe PBE-SHA1-RC2-128 -name bob \
  -in "$work/bob.crt" -inkey "$work/bob.key" -passout pass:secret -out "$to/rc2.p12"
openssl pkcs8 -topk8 -v2 aes-256-cbc -v2prf hmacWithSHA1 -passout pass:secret -in "$work/bob.key" -out "$work/bob.sha1"
cat "$work/bob.sha1" "$work/bob.crt" > "$to/bob-sha1.pem"
# The older ciphers that Java reads in a PEM key.
for cipher in MD5-DES SHA1-3DES SHA1-RC2-40 SHA1-RC2-128 SHA1-RC4-40 SHA1-RC4-128; do
  openssl pkcs8 -topk8 -provider legacy -provider default -v1 PBE-$cipher -passout pass:secret -in "$work/bob.key"
done > "$to/bob-older-ciphers.pem"
: > "$to/names.pem"
while IFS= read -r subject; do
  openssl req -x509 -utf8 -multivalue-rdn -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 \
    -subj "$subject" -keyout /dev/null 2> /dev/null >> "$to/names.pem"
done <<'SUBJECTS'
/C=US/O=Example/OU=dev/CN=bob
/O=Example, Inc/CN=a\+b=c<d>e;f"g\\h#i
/CN= leading and trailing 
/CN=#hash
/DC=org/DC=example/UID=u1/CN=x
/C=DE/ST=Nordrhein-Westfalen/L=Köln/street=Straße 1/CN=Jürgen 中文
/CN=mail/emailAddress=bob@example.org
/O=Test/serialNumber=12345/title=Dr/CN=other
/O=Test/CN=multi+OU=valued+UID=7
SUBJECTS
java "$here/Names.java" "$to/names.pem" > "$to/names.txt"
