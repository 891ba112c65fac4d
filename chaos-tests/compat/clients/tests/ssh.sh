# Docker's CLI connects over SSH to a host whose `docker` command is Orca.
mkdir local remote /run/sshd
ln -s "$ORCA" remote/docker
ssh-keygen -q -t ed25519 -N '' -f key
/usr/sbin/sshd -f /dev/null -h "$PWD/key" -o "AuthorizedKeysFile $PWD/key.pub" -o 'StrictModes no' \
  -o "SetEnv PATH=$PWD/remote HOME=$HOME"
# ssh ignores HOME when it looks for its configuration.
cat >local/ssh <<EOF
#!/bin/sh
exec $(command -v ssh) -q -F /dev/null -i $PWD/key -o UserKnownHostsFile=$PWD/hosts -o StrictHostKeyChecking=no "\$@"
EOF
chmod +x local/ssh
export PATH=$PWD/local:$PATH DOCKER_HOST=ssh://root@10.98.0.1

retry prints testhost docker info -f '{{.Name}}'
# Output continues after the input has ended, and the client exits with the container although its input is open.
prints 6 timeout 60 docker run --rm -i busybox wc -c <<<hello
prints done timeout 60 docker run --rm -i busybox echo done < <(sleep 600)
printf 'FROM busybox\nRUN echo built >result\n' | timeout 120 docker build -t built -
prints built docker -H "$DOCKER_HOST/run/orca/orca.sock" run --rm built cat result
