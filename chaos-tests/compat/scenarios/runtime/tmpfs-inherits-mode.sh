# A tmpfs takes the mode of the directory that it covers, but neither its owner nor its files.
# Source: runc tests/integration/mounts.bats ("tmpfs mount mode= inherit").
edit_image modes 'mkdir -m 750 private; chown 33:33 private; touch private/file; mkdir -m 2775 shared'
docker run --name box --tmpfs /private --tmpfs /shared --tmpfs /run --tmpfs /tmp --mount type=tmpfs,dst=/var/log modes \
  sh -c 'stat -c "%n %u:%g %a" /private /shared /run /tmp /var/log; ls /private'
