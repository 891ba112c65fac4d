# A container that joins another container's network uses the same three files, and cannot set its own.
# Source: moby, TestRunContainerNetModeWithDNSMacHosts and TestRunModeNetContainerHostname.
. "$COMPAT_DIR/dns.sh"
idle owner --hostname box --dns 192.0.2.1 --add-host db:192.0.2.2
docker run --rm --network container:owner --dns-search ignored.test busybox \
  sh -c 'hostname; cat /etc/hostname /etc/resolv.conf; grep db /etc/hosts; echo 192.0.2.3 added >>/etc/hosts' | settings
docker exec owner grep added /etc/hosts
for flag in --dns=192.0.2.1 --add-host=a:192.0.2.1 --hostname=other; do
  status docker run --rm --network container:owner $flag busybox true
done
