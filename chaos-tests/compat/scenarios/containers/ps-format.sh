# `ps` shows a container's command, ports, mounts and labels, and the image's ID once its name has moved.
# Source: TestPsImageIDAfterUpdate and TestPsNotShowPortsOfStoppedContainer in moby's integration-cli.
quiet docker tag busybox app:1
quiet docker run -d --name box -l a=1 -v data:/data -p 127.0.0.1:8080-8081:80-81 --expose 53/udp app:1 \
  sh -c 'sleep 300; echo a long command'
docker ps | head -1 | tr -s ' '
docker ps --format '{{.Image}}|{{.Command}}|{{.Ports}}|{{.Mounts}}|{{.LocalVolumes}}|{{.Networks}}|{{.Labels}}|{{.Label "a"}}'
docker ps --no-trunc --format '{{.ID}} {{.Command}}'
docker ps --format 'table {{.Names}}\t{{.State}}'
docker port box
quiet docker kill box
quiet docker commit box app:1
docker ps -a --format '{{.Image}}|{{.Ports}}' | sed -E 's/^[0-9a-f]{12}/IMAGE_ID/'
docker port box
