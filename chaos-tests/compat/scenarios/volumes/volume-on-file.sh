# A volume cannot be mounted on a file of the image.
# Source: moby daemon/create_unix.go ("cannot mount volume over existing file").
status docker create -v /etc/passwd busybox true
status docker create -v named:/etc/passwd busybox true
docker ps -aq | wc -l
