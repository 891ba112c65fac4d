# `ro` and `readonly` of --mount take a boolean.
# Source: containers/podman#2980.
docker run --rm --network none --mount "type=bind,src=$PWD,dst=/m/a,ro=false" --mount type=volume,dst=/m/b,readonly=0 \
  --mount type=volume,src=data,dst=/m/c,ro=true --mount type=tmpfs,dst=/m/d,readonly=false --mount type=tmpfs,dst=/m/e,ro=1 \
  busybox awk '$2 ~ /^\/m\// { print $2, substr($4, 1, 2) }' /proc/mounts | sort
