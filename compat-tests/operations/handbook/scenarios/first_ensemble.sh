# shellcheck shell=bash
export HOME=$SITE
follow first-ensemble 2-make-the-certificates-and-secrets
ln -s "$SITE/procedures" .

# These machines have no user for the service.
sed -i 's/-o ferrokeeper/-o root/' "procedures/first-ensemble set-up-three-hosts"
follow first-ensemble set-up-three-hosts
ferrokeeper create /shop 8
[ "$(ferrokeeper get /shop --server zk3:2182)" = 8 ]
fails env -u FERROKEEPER_CERT ferrokeeper get /shop 2> refusal
grep 'the server requires a client certificate' refusal
fails listens zk1 2181
