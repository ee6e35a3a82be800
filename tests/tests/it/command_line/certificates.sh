# Makes the certificates of libpq_certificates.rs in the working directory. Those without extensions are of X.509
# version 1, for which OpenSSL needs a flag from 3.2 on. All servers and clients have the key own.key.
new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1.key"; }

# issue NAME SUBJECT ISSUER EXTENSIONS [FLAG...]: the file also gets the issuer's chain, without its root.
issue() {
  name=$1 subject=$2 issuer=$3 extensions=$4
  shift 4
  [ -f "$name.key" ] && key=$name.key || key=own.key
  if [ -n "$extensions" ]; then
    printf '%b\n' "$extensions" >extensions
    set -- "$@" -extfile extensions
  fi
  openssl req -new -key "$key" -subj "/CN=$subject" -out request
  if [ $# -eq 0 ] && openssl req -help 2>&1 | grep -q x509v1; then
    [ "$issuer" = itself ] || set -- -CA "$issuer.crt" -CAkey "$issuer.key"
    openssl req -new -x509v1 -config /dev/null -key "$key" -subj "/CN=$subject" -days 30 -out "$name.crt" "$@"
  elif [ "$issuer" = itself ]; then
    openssl x509 -req -in request -signkey "$key" -days 30 -out "$name.crt" "$@"
  else
    openssl ca -batch -notext -config ca.cnf -cert "$issuer.crt" -keyfile "$issuer.key" -in request -out "$name.crt" "$@"
  fi

  if [ "$issuer" = itself ]; then
    : >"$name.chain"
  else
    cat "$issuer.chain" >>"$name.crt"
    cp "$name.crt" "$name.chain"
  fi
}
authority() { new_key "$1" && issue "$@"; }

cat >ca.cnf <<END
[ca]
default_ca = test
[test]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
default_days = 30
default_crl_days = 30
unique_subject = no
policy = policy
[policy]
commonName = supplied
END
: >index
echo 01 >serial
openssl genpkey -algorithm RSA -out own.key
CA=basicConstraints=critical,CA:TRUE
PAST='-startdate 20010101000000Z -enddate 20020101000000Z'
EXPIRED='-days -1'
! openssl x509 -help 2>&1 | grep -q not_after || EXPIRED='-not_before 20010101000000Z -not_after 20020101000000Z'
FUTURE='-startdate 20900101000000Z -enddate 20910101000000Z'

authority root root itself $CA
authority impostor root itself $CA
authority stranger stranger itself $CA
authority old_root old_root itself ''
authority expired_root expired_root itself $CA $EXPIRED
authority plain_root plain_root itself basicConstraints=CA:FALSE
authority short_root short_root itself $CA,pathlen:0
authority middle middle root $CA
authority expired_middle expired_middle root $CA $PAST
authority plain_middle plain_middle root basicConstraints=CA:FALSE
authority old_middle old_middle root ''
authority unfit_middle unfit_middle root "$CA\nkeyUsage=digitalSignature"
authority mail_middle mail_middle root "$CA\nextendedKeyUsage=emailProtection"
authority deep_middle deep_middle short_root $CA
authority bound_middle bound_middle root "$CA\nnameConstraints=critical,permitted;DNS:example.com,permitted;dirName:name\n[name]\nCN=db.example.com"
authority named_middle named_middle root "$CA\nnameConstraints=critical,permitted;DNS:example.com"
cat root.crt old_root.crt expired_root.crt plain_root.crt short_root.crt >roots.crt

for issuer in root impostor stranger old_root expired_root plain_root middle expired_middle plain_middle old_middle \
  unfit_middle mail_middle deep_middle bound_middle; do
  issue "by_$issuer" localhost $issuer ''
done
issue expired localhost root '' $PAST
issue future localhost root '' $FUTURE
issue revoked localhost root ''
issue self_signed localhost itself $CA
issue expired_self_signed localhost itself $CA $EXPIRED
issue common_name localhost root basicConstraints=CA:FALSE
issue marked_as_ca localhost root $CA
issue for_clients localhost root extendedKeyUsage=clientAuth
issue unknown_extension localhost root 1.2.3.4=critical,DER:0500
issue other_name localhost root subjectAltName=DNS:db.example.com
issue with_address localhost root subjectAltName=IP:127.0.0.1
issue address 127.0.0.1 root ''
issue other_address 127.0.0.1 root subjectAltName=IP:127.0.0.2
issue wildcard '*.example.com' root ''
issue within_bounds db named_middle subjectAltName=DNS:db.example.com
issue beyond_bounds db named_middle subjectAltName=DNS:db.example.org
issue common_name_beyond_bounds db.example.org named_middle basicConstraints=CA:FALSE

list() { openssl ca -config ca.cnf -cert "$1.crt" -keyfile "$1.key" -gencrl -out "$1.crl"; }
openssl ca -config ca.cnf -cert root.crt -keyfile root.key -revoke revoked.crt
list root
list impostor
chmod 600 ./*.key
