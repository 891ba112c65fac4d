# A container resolves by name and short ID in any case, also with its network as a suffix.
# A rename takes effect immediately.
# Source: moby, Sandbox.ResolveName in libnetwork/sandbox.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create my.net
idle My_Db.1 --network my.net
enter My_Db.1
lookup My_Db.1 my_db.1 MY_DB.1. my_db.1.my.net my_db.1.my my_db
id=$(docker inspect -f '{{.Id}}' My_Db.1)
echo "short ID: $(query "${id:0:12}")"
echo "ID prefix: $(query "${id:0:11}")"
quiet docker rename My_Db.1 renamed
lookup renamed my_db.1
