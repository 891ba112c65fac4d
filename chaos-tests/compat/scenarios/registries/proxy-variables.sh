# The daemon's proxy variables and flags. Source: golang.org/x/net/http/httpproxy, and moby's TestDaemonProxy.
. "$COMPAT_DIR/reach.sh"
private_etc
unset HTTP_PROXY HTTPS_PROXY NO_PROXY http_proxy https_proxy no_proxy
echo '10.98.0.254 proxy.corp star.corp a.star.corp dot.corp a.dot.corp port.corp' >>/etc/hosts
certificate all prime256v1 -addext "subjectAltName=$(printf 'DNS:%s.corp,' proxy far {,a.}star {,a.}dot port)IP:10.98.0.254"
export SSL_CERT_FILE=$PWD/all.pem
listen web:443:all web:5001:all web:80 web:3128 web:3129:all socks:1080
# The host has no name server, so only a proxy can reach far.corp and plain.corp.
echo 'nameserver 127.0.0.1' >/etc/resolv.conf

stop_daemon
HTTPS_PROXY= https_proxy='ann:p%40ss@proxy.corp:3128' NO_PROXY='*.STAR.corp, .dot.corp,port.corp:5001,10.98.0.0/24' start_daemon
for host in {,a.}star.corp {,a.}dot.corp port.corp{,:5001} 10.98.0.254; do reach $host $host; done

stop_daemon
HTTPS_PROXY=unused.corp start_daemon --https-proxy https://bob:word@proxy.corp:3129 --http-proxy https://proxy.corp:3129 \
  --no-proxy dot.corp --insecure-registry plain.corp:80
docker info -f '{{.HTTPProxy}} {{.HTTPSProxy}} {{.NoProxy}}'
for host in far.corp dot.corp plain.corp:80; do reach "https, $host" $host; done

stop_daemon
HTTPS_PROXY=socks5://cy:a%2Fb@proxy.corp HTTP_PROXY=socks5://di:c@proxy.corp start_daemon --insecure-registry plain.corp:80
for host in far.corp plain.corp:80; do reach "socks5, $host" $host; done
