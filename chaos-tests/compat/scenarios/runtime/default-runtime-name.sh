# The default runtime can be selected by Docker's name for it.
# Source: the dockerd reference, "Configure container runtimes".
docker run --rm --runtime runc busybox echo runc
mentions 'missing' docker run --rm --runtime missing busybox true
