# The certificates that a daemon accepts and presents. Source: Go's crypto/x509, and moby's registry.ReadCertsDirectory.
. "$COMPAT_DIR/reach.sh"
private_etc
echo '10.98.0.254 r.corp' >>/etc/hosts
name=subjectAltName=DNS:r.corp

for each in self file system; do certificate $each prime256v1 -addext $name; done
certificate r.corp prime256v1
certificate other prime256v1 -addext subjectAltName=DNS:other.corp
certificate for-clients prime256v1 -addext $name -addext extendedKeyUsage=clientAuth
certificate root prime256v1
certificate root521 secp521r1
issue middle secp384r1 root basicConstraints=CA:TRUE
issue leaf prime256v1 middle $name -sha512
issue below-leaf prime256v1 leaf $name
issue marked prime256v1 root $name$'\n'basicConstraints=CA:TRUE -sha512
issue p521 secp521r1 root521 $name
issue v1 prime256v1 root ''
listen web:443:self web:5001:self web:5002:r.corp web:5003:other web:5004:for-clients web:5005:leaf web:5006:below-leaf \
  web:5007:marked web:5008:p521 web:5009:v1 web12:5010:v1 web:5011:self:root web:5012:self:root521 web:5013:file \
  web:5014:system

mkdir -p /etc/ssl/certs && cp system.pem /etc/ssl/certs
stop_daemon
SSL_CERT_FILE=$PWD/file.pem SSL_CERT_DIR= start_daemon --insecure-registry r.corp:5009 --insecure-registry http://r.corp:5010

# trusting CERTIFICATE PORT LABEL [CLIENT]
trusting() {
  local dir=/etc/docker/certs.d/r.corp:$2
  mkdir -p "$dir" && cp "$1.pem" "$dir/ca.crt" && touch "$dir/empty.crt"
  if [ -n "${4:-}" ]; then cp "$4.pem" "$dir/client.cert" && install -m 644 "$4.key" "$dir/client.key"; fi
  reach "$3" "r.corp:$2"
}
reach untrusted r.corp:5001
trusting self 5001 self-signed
trusting self 443 'default port in the name'
trusting r.corp 5002 'only a common name'
grep -o 'legacy Common Name' error
trusting other 5003 'another name'
grep -o 'valid for other.corp, not r.corp' error
trusting for-clients 5004 'only for clients'
trusting root 5005 'missing intermediate'
trusting middle 5005 'trusted intermediate'
trusting leaf 5005 'trusted leaf'
trusting leaf 5006 'issued by a trusted leaf'
trusting root 5007 'issued with CA:TRUE'
trusting root521 5008 P-521
trusting other 5009 'insecure v1, with an unrelated CA'
reach 'insecure v1, TLS 1.2' r.corp:5010
trusting self 5011 'v1 client' v1
trusting self 5012 'P-521 client' p521
reach SSL_CERT_FILE r.corp:5013
reach 'system directory despite SSL_CERT_FILE' r.corp:5014
