# `exec` searches the PATH of the image, or the one that -e sets.
# Source: containers/podman#2063.
edit_image tools 'for dir in a b; do mkdir -p opt/$dir; printf "#!/bin/sh\necho $dir\n" >opt/$dir/tool; chmod +x opt/$dir/tool; done' \
  -c 'ENV PATH=/opt/a:/bin'
quiet docker run -d --name box --network none tools sleep 300
docker exec box tool
docker exec -e PATH=/opt/b box tool
docker exec -w /opt/b box ./tool
