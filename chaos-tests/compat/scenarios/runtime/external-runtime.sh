# An added OCI runtime prepares the same container as the default one.
# Source: the dockerd reference, "Configure container runtimes".
stop_daemon
start_daemon --add-runtime other="$(command -v runc)"
edit_image links 'ln -s /run/lock var/lock'
mkdir host
quiet docker run -d -t --name box --runtime other -u 33 --group-add 77 -v "$PWD/host:/app" --tmpfs /var/lock --tmpfs /var/log \
  -w /app/build links sleep 300
docker exec -t -u 1000 box sh -c 'echo $(id -G) $HOME $PWD >/dev/stdout; stat -c "%n %u %a" /dev/console /run/lock /var/log /.dockerenv'
docker exec -u 0 box chown 5 /tmp && echo "root can chown"
mentions 'executable file not found' docker run --rm --runtime other busybox missing
