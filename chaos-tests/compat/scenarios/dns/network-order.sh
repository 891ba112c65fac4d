# A name that exists on several networks resolves on the first by name, with internal networks last.
# Source: moby, Sandbox.ResolveName in libnetwork/sandbox.go.
. "$COMPAT_DIR/dns.sh"
quiet docker network create --internal a
quiet docker network create b
quiet docker network create c
idle self --network c
for network in a b; do
  quiet docker network connect $network self
  enter self
  lookup self
done
lookup self.a self.c
