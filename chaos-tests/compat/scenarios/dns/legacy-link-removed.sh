# `rm --link` removes a link and keeps both containers.
# Source: moby daemon/delete.go (rmLink).
box db; box web --link db:one --link db:two
status docker rm -l web
status docker rm -l web/missing
docker rm -l /web/one
docker inspect -f '{{.HostConfig.Links}}' web
quiet docker restart -t 0 web
docker exec web grep -ow -e one -e two /etc/hosts
