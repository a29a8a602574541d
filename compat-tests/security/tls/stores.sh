#!/usr/bin/env bash
# stores.sh DIR: runs certificates.sh, and adds what keytool makes: the key stores NAME.jks, and the trust stores ca.jks
# and ca.p12. The certificates' CRL distribution point is unreachable.
set -euo pipefail
"$(dirname "${BASH_SOURCE[0]}")/certificates.sh" "$1" 1
cd "$1"

for name in server bob elsewhere mallory; do
  keytool -importkeystore -noprompt -srckeystore "$name.p12" -srcstoretype PKCS12 -srcstorepass secret \
    -destkeystore "$name.jks" -deststoretype JKS -deststorepass secret 2> /dev/null
done
for type in PKCS12:p12 JKS:jks; do
  keytool -importcert -noprompt -alias ca -file ca.crt -keystore "ca.${type#*:}" -storetype "${type%:*}" \
    -storepass secret 2> /dev/null
done
