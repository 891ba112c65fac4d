# `cp` reads and writes the volumes of a running or stopped container.
# Source: containers/podman#3059.
echo text >file
quiet docker run -d --name box --network none -v data:/data -v inner:/data/inner busybox sleep 300
quiet docker cp file box:/data/running
quiet docker stop -t 0 box
quiet docker cp file box:/data/inner/stopped
docker cp box:/data - | tar t | sort
docker run --rm --network none -v data:/a -v inner:/b busybox cat /a/running /b/stopped
