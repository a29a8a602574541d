#!/usr/bin/env bash
# chains.sh DIR: regenerates src/security/testdata/chains, valid and invalid. NAME.pem has a key and its certificate chain.
set -euo pipefail
mkdir -p "$1"
to=$(cd "$1" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# issue NAME SUBJECT ISSUER [EXTENSION...]: without extensions the certificate is of version 1. The ISSUER - means self-signed.
issue() {
  local name=$1 subject=$2 issuer=$3 above=()
  shift 3
  printf '%s\n' "$@" > extensions
  openssl req -newkey ec -pkeyopt "ec_paramgen_curve:${CURVE:-P-256}" -nodes -keyout "$name.key" -out csr -subj "$subject"
  local signing=(-signkey "$name.key")
  [ "$issuer" = - ] || signing=(-CA "$issuer.crt" -CAkey "$issuer.key" -CAcreateserial)
  local version=()
  [ $# = 0 ] || version=(-extfile extensions)
  openssl x509 -req -in csr "${signing[@]}" -days 36500 "${version[@]}" -out "$name.crt"
  [ "$issuer" = - ] || above=("$issuer.chain")
  cat "$name.crt" "${above[@]}" > "$name.chain"
  cat "$name.key" "$name.chain" > "$to/$name.pem"
} 2> /dev/null

ca=basicConstraints=critical,CA:TRUE
signs=keyUsage=keyCertSign,cRLSign
leaf=basicConstraints=CA:FALSE

issue authority /CN=authority - $ca $signs
issue direct /CN=direct authority $leaf
issue second /CN=second authority $ca $signs
issue third /CN=third second $ca $signs
issue below /CN=below third $leaf
issue itself /CN=itself authority $ca keyUsage=keyCertSign,digitalSignature   # an authority that is a client too

# Issuers that are not allowed to sign certificates.
issue alice /CN=alice - subjectKeyIdentifier=hash                             # as keytool makes them
issue by-alice /CN=admin alice $leaf
issue no-signing /CN=no-signing authority $ca keyUsage=digitalSignature
issue by-no-signing /CN=admin no-signing $leaf
issue by-leaf /CN=admin direct $leaf
issue impostor /CN=third - $ca $signs
issue by-impostor /CN=admin impostor $leaf
issue last /CN=last authority $ca,pathlen:0 $signs
issue below-last /CN=below-last last $leaf
issue beyond-last /CN=beyond-last last $ca $signs
issue below-beyond /CN=admin beyond-last $leaf

# X.509 version 1.
issue old /CN=old authority
issue old-below /CN=old-below third
issue old-root /CN=old-root -
issue by-old-root /CN=by-old-root old-root $leaf
issue old-between /CN=old-between authority
issue by-old-between /CN=admin old-between $leaf

# Name constraints.
issue limited /CN=limited authority $ca $signs "nameConstraints=permitted;dirName:team,permitted;DNS:team.example" \
  '[team]' O=Team
issue in-team "/O=team/CN=client" limited $leaf subjectAltName=DNS:a.team.example
issue no-team /CN=admin limited $leaf
issue other-host /O=Team/CN=server limited $leaf subjectAltName=DNS:ateam.example
issue named-in-team /O=Team/CN=a.team.example limited $leaf
issue named-elsewhere /O=Team/CN=zk1.example limited $leaf

# Key usage.
issue for-servers /CN=for-servers authority $leaf extendedKeyUsage=serverAuth
issue for-clients /CN=for-clients authority $leaf extendedKeyUsage=clientAuth
issue for-mail /CN=for-mail authority $leaf keyUsage=keyEncipherment
issue netscape-server /CN=netscape-server - $leaf nsCertType=server
issue netscape-client /CN=netscape-client - $leaf nsCertType=client
issue strange /CN=strange authority $leaf 1.2.3.4=critical,ASN1:NULL

CURVE=P-521 issue p521-authority /CN=p521-authority - $ca $signs
CURVE=P-521 issue p521 /CN=p521 p521-authority $leaf

# A revoked authority, and certificates that it issued. before.crl is older than the revocation.
ca_command() { # NAME ARGUMENT...
  touch "$1.index"
  [ -e "$1.number" ] || echo 01 > "$1.number"
  printf '%s\n' '[own]' "database=$1.index" "crlnumber=$1.number" default_md=sha256 default_crl_days=36500 > ca.cnf
  openssl ca -config ca.cnf -name own -cert "$1.crt" -keyfile "$1.key" "${@:2}"
} 2> /dev/null
list() { ca_command "$2" -gencrl | openssl crl -outform DER -out "$to/$1.crl"; } # NAME ISSUER

issue revoking /CN=revoking - $ca $signs
issue stolen /CN=stolen revoking $ca $signs crlDistributionPoints=URI:test:revoking
issue by-stolen /CN=admin stolen $leaf crlDistributionPoints=URI:test:stolen,URI:test:before
list stolen stolen
list before revoking
ca_command revoking -revoke stolen.crt
list revoking revoking

# Certificates that name two distribution points, and CRLs of all kinds. All but none.crl revoke the certificate `listed`.
mirrors=crlDistributionPoints=URI:test:first,URI:test:mirror
issue listing /CN=listing - $ca $signs
issue unlisted /CN=unlisted listing $leaf $mirrors
issue listed /CN=listed listing $leaf $mirrors
issue no-lists /CN=no-lists listing $ca keyUsage=keyCertSign $mirrors
issue by-no-lists /CN=by-no-lists no-lists $leaf crlDistributionPoints=URI:test:below
issue false-listing /CN=listing - $ca $signs
list none listing
list no-lists no-lists
ca_command listing -revoke listed.crt
# kind NAME ISSUER END [EXTENSION...]: without extensions the CRL is of version 1.
kind() {
  printf '%s\n' '[own]' database=listing.index default_md=sha256 ${4:+crl_extensions=more} '[more]' "${@:4}" > kind.cnf
  openssl ca -config kind.cnf -name own -cert "$2.crt" -keyfile "$2.key" -gencrl \
    -crl_lastupdate 20200101000000Z -crl_nextupdate "$3" |
    openssl crl -outform DER -out "$to/$1.crl"
} 2> /dev/null
long=20900101000000Z
scope=('issuingDistributionPoint=critical,@scope' '[scope]')
kind version-1 listing $long
kind expired listing 20200102000000Z 2.5.29.20=ASN1:INTEGER:2
kind forged false-listing $long 2.5.29.20=ASN1:INTEGER:2
kind delta listing $long 2.5.29.27=critical,ASN1:INTEGER:1
kind of-this-place listing $long "${scope[@]}" fullname=URI:test:first onlyuser=TRUE
kind of-other-place listing $long "${scope[@]}" fullname=URI:test:other
kind of-authorities listing $long "${scope[@]}" fullname=URI:test:first onlyCA=TRUE
kind of-one-reason listing $long "${scope[@]}" fullname=URI:test:first onlysomereasons=keyCompromise
