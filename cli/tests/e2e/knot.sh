#!/bin/sh
# Starts Knot on port 53 of $2, with its files in the directory $1. The TSIG secret $3 may update example.com
# and example.org. The delegated challenge stays in its zone, because Pebble relies on Knot to follow the CNAME.
set -eu
cd "$1"

cat >knot.conf <<END
server:
  rundir: $1
  listen: $2@53
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
database:
  storage: $1
key:
  - id: orca
    algorithm: hmac-sha256
    secret: $3
acl:
  - id: acme
    key: orca
    action: update
    update-type: TXT
template:
  - id: default
    storage: $1
    zonefile-sync: -1
    journal-content: none
zone:
  - domain: example.com
    acl: acme
  - domain: example.org
    acl: acme
END

for zone in com org; do
  printf '@ 1 SOA ns admin 1 60 60 600 1\n@ 1 NS ns\nns 1 A %s\n' "$2" >"example.$zone.zone"
done
echo '* 1 CNAME balancer.invalid.' >>example.com.zone
echo '_acme-challenge 1 CNAME shop.acme.example.org.' >>example.org.zone

# After it has added a record, the hook hangs for as long as the file `stall` exists.
cat >hook <<END
#!/bin/sh -e
if [ "\$1" = present ]; then change=add; else change=delete; fi
nsupdate -v <<UPDATE
server $2
key hmac-sha256:orca \$SECRET
update \$change \$2 1 TXT "\$3"
send
UPDATE
while [ "\$1" = present ] && [ -e "$1/stall" ]; do sleep 0.1; done
END
chmod +x hook

/usr/sbin/knotd -c knot.conf >log 2>&1 &
for zone in com org; do
  until dig +short "@$2" "example.$zone" SOA | grep -q admin; do
    kill -0 $! || { cat log >&2; exit 1; }
    sleep 0.1
  done
done
