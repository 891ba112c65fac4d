# An /sbin/init that is not systemd runs like any other command: no extra mounts, and SIGTERM stops it.
# Source: "Advanced Integration" in https://systemd.io/CONTAINER_INTERFACE/, on the stop signal of other init systems.
build_image app <<'EOF'
FROM busybox
RUN mkdir -p /sbin && ln -s /bin/busybox /sbin/init && touch /run/from-image /etc/inittab
CMD ["/sbin/init"]
EOF
since=$(date +%s.%N)
quiet docker run -d --name box --network none app
docker exec box sh -c 'ls /run; echo "container=$container"'
quiet docker stop -t 0 box
events_since "$since" --filter event=kill --format '{{index .Actor.Attributes "signal"}}' | head -1
