# A legacy link is named PARENT/ALIAS, and follows renames.
# Source: moby/moby#23973.
box db; box app1 --link db:/mysql
docker inspect -f '{{.Name}}' app1/mysql
quiet docker rename app1 app2
docker inspect -f '{{.Name}}' app2/mysql; status docker inspect app1/mysql
docker inspect -f '{{.HostConfig.Links}}' app2
quiet docker restart -t 0 app2; docker exec app2 grep -c mysql /etc/hosts
