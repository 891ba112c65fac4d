# The log tag is a Go template with the container's details and Docker's functions.
# Source: moby's daemon/logger/loginfo.go.
docker run --name box --network none -l tier=web --log-opt \
  'tag={{.Name}}_{{.ContainerName}}_{{upper .ImageName}}_{{index .ContainerLabels "tier"}}_{{len .ID}}_{{printf "%.7s" .ImageID}}_{{.ContainerEntrypoint}}' \
  busybox echo line
docker logs --details box
status docker run --network none --log-opt 'tag={{.Missing}}' busybox true
