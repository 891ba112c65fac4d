# A working directory inside a mount is created after the mount.
# Source: moby/moby#32708; containers/podman#11352.
mkdir host
for mount in "-v $PWD/host:/app" '-v data:/app' '-v data2:/app:nocopy' '--tmpfs /app' '--read-only --tmpfs /app'; do
  docker run --rm -u 1000 $mount -w /app/build/out busybox sh -c 'stat -c "$PWD %u:%g %a" .'
done
find host | sort
docker run --rm -w /dev/shm/work busybox pwd
docker run --rm -w /dev/work busybox pwd
docker run --rm -v "$PWD/host:/app" -v inner:/app/inner -w /app/inner/work busybox pwd
ls host/inner
