# A container of a service can be disconnected and connected again. It then has only the aliases of `connect`.
# Source: docker/compose#3498.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'X'
services: {db: *idle, web: *idle}
X
quiet docker network disconnect app_default app-db-1
enter app-web-1
lookup db app-db-1
quiet docker network connect --alias again app_default app-db-1
enter app-web-1
lookup db app-db-1 again
