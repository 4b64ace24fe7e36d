#!/usr/bin/env bash
# Creates the test certificates that rcgen can not. Needs OpenSSL 3.0, which still writes X.509 version 1.
set -euo pipefail
cd "$(dirname "$0")"
work="$(mktemp -d)"
trap 'rm -r "$work"' EXIT
host=subjectAltName=IP:127.0.0.1

# root NAME KEY
root() { openssl req -x509 -key "$2.key" -subj "/CN=$1" -addext $host -days 36500 -out "$1.pem"; }
# issue NAME KEY ISSUER ISSUER-KEY [FLAG...]
issue() {
    openssl req -new -key "$2.key" -subj "/CN=$1" |
        openssl x509 -req -CA "$3.pem" -CAkey "$4.key" -days 36500 -out "$1.pem" "${@:5}"
}

for key in ca p256; do openssl ecparam -genkey -noout -name prime256v1 -out $key.key; done
openssl ecparam -genkey -noout -name secp521r1 -out p521.key
openssl pkey -in p521.key -out p521-pkcs8.key
openssl pkey -in p256.key -aes128 -passout pass:test -out password.key
openssl genpkey -algorithm ed448 -out ed448.key
openssl genrsa -traditional -out rsa.key 2048
openssl genpkey -algorithm ed25519 -out ed25519.key
for name in ca rsa ed25519; do root $name $name; done
root p521-ca p521
for name in version-1 revoked; do issue $name p256 ca ca; done
issue below-version-1 p256 version-1 p256
issue expired p256 ca ca -days 0
issue sha-1 p256 ca ca -sha1
issue ca-true p256 ca ca -extfile <(echo basicConstraints=critical,CA:TRUE)
issue p521 p521 p521-ca p521 -sha512 -extfile <(echo $host)

touch "$work/index"
echo 01 >"$work/number"
printf '%s\n' '[ca]' default_ca=ca "database=$work/index" "crlnumber=$work/number" >"$work/config"
ca=(openssl ca -config "$work/config" -cert ca.pem -keyfile ca.key -md sha256)
"${ca[@]}" -revoke revoked.pem
"${ca[@]}" -gencrl -crldays 36500 -out ca.crl
