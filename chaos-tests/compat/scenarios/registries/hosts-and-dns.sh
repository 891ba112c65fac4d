# How the daemon resolves a registry's name, and when the address makes it insecure.
# Source: Go's net/hosts.go and dnsconfig_unix.go, and moby's TestIsSecureIndex.
. "$COMPAT_DIR/reach.sh"
private_etc
listen web:5000 dns:short.second.corp
python3 "$COMPAT_DIR/reach.py" web:5001 &
retry rm listening
printf '10.98.0.254 first.corp Alias.Corp # comment.corp\nbroken\n127.0.0.1 local.corp\n10.98.0.1 outside.corp\n' >>/etc/hosts
printf 'search first.corp second.corp\nnameserver bad\nnameserver 10.98.0.254\noptions unknown\n' >/etc/resolv.conf
stop_daemon
start_daemon --insecure-registry 10.98.0.128/25

reach 'hosts file' alias.corp:5000
reach 'name of a loopback address' local.corp:5001
reach 'name outside the range' outside.corp:5001
reach 'search domain' short:5000
reach 'unknown name' comment.corp:5000
grep -o 'no such host' error

: >/etc/resolv.conf
reach 'empty resolv.conf' first.corp:5000
rm /etc/resolv.conf
reach 'no resolv.conf' first.corp:5000
