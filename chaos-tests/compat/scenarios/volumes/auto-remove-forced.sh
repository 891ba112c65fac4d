# Anonymous volumes of a `--rm` container after `restart`, `stop` and `rm -f`.
# Source: containers/podman#20070.
box ca --rm -v /data; docker exec ca touch /data/f; quiet docker restart -t 0 ca; docker exec ca ls /data
quiet docker stop -t 0 ca; retry sh -c '! docker container inspect ca'; docker volume ls -q | wc -l
box cb --rm -v /data; quiet docker rm -f cb; docker volume ls -q | wc -l
