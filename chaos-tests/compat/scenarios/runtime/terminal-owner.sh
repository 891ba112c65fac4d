# The terminal belongs to the user of the process, so the process can open /dev/stdout.
# Source: moby/moby#6880.
docker run --rm -t -u 1000 busybox sh -c 'stat -Lc "%u:%g %a" "$(tty)"; echo ok >/dev/stdout'
quiet docker run -d --name box busybox sleep 300
docker exec -t -u 1000 box sh -c 'stat -Lc "%u:%g %a" "$(tty)"; echo ok >/dev/stdout'
