# Programs find the ID of their container in the sources of the /etc files in /proc/self/mountinfo.
# Source: moby container/container_unix.go (BuildHostnameFile).
id=$(docker create busybox grep -oE 'containers/[0-9a-f]{64}/[a-z./]+ /etc/[a-z.]+' /proc/self/mountinfo)
docker start -a "$id" | sed "s/$id/OWN/" | sort
