# `exec` enters a working directory that only the user of the container may enter.
# Source: containers/podman#3838.
edit_image private 'mkdir -p home/foo; chown 1000:1000 home/foo; chmod 700 home/foo; echo foo:x:1000:1000::/home/foo:/bin/sh >>etc/passwd'
quiet docker run -d --name box --network none --user foo -w /home/foo private sleep 300
for user in '' root 2000; do
  docker exec -u "$user" box sh -c 'echo $(id -u) $(readlink /proc/self/cwd)' 2>&1
done
