# gVisor works as an external runtime. `--network=host` makes it use the kernel's stack in the container's namespace,
# because this version mistakes that namespace for the host's on recent kernels, also under Docker.
printf '#!/bin/sh\nexec "%s" --network=host "$@"\n' "$TOOLS/gvisor/usr/bin/runsc" >runsc
chmod +x runsc
stop_daemon
start_daemon --add-runtime gvisor="$PWD/runsc"
docker network create net
run=(docker run --runtime gvisor --network net)

"${run[@]}" --rm busybox dmesg | grep gVisor
prints 'exit 37' status "${run[@]}" --rm --init busybox sh -c 'exit 37'
"${run[@]}" --rm -t busybox test -t 1

"${run[@]}" -d --name web --health-cmd 'test -e /tmp/index.html' --health-interval 1s busybox \
  sh -c 'trap "exit 7" TERM; httpd -h /tmp; echo hello | tee /tmp/index.html; sleep 1000 & wait'
retry has_state web '{{.State.Health.Status}}' healthy
retry prints hello docker logs web
prints hello "${run[@]}" --rm busybox wget -qO- http://web
prints 'exit 3' status docker exec web sh -c 'exit 3'

docker pause web
docker unpause web
stop_daemon KILL
start_daemon --add-runtime gvisor="$PWD/runsc"
prints 33 docker exec -u 33 web id -u
docker stop -t 60 web
prints 7 docker wait web
docker rm web
