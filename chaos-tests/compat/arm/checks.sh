# usage: checks.sh GUEST_FILES AARCH64_BINARY
# The checks of `run`, on its test host.
set -euo pipefail
. "$COMPAT_DIR/lib.sh"
GUEST_FILES=$1 ARM_ORCA=$2
ARM=10.98.1.1
# Emulation on a busy host is slow.
PATIENCE=${PATIENCE:-300}
failures=0

orca() { timeout "$PATIENCE" "$ORCA" "$@"; }

# arm COMMAND...: runs the command on the ARM machine.
arm() (
  exec 3<>/dev/tcp/$ARM/2323 || exit
  echo "${*@Q} 2>&1 </dev/null; echo \"status \$?\"; exit" >&3
  output=$(timeout "$PATIENCE" cat <&3)
  printf %s "${output%status *}"
  [[ $output == *"status 0" ]]
)

# expect WHAT PATTERN COMMAND...: repeats the command until it succeeds and its whole output matches the glob pattern.
expect() {
  local output deadline=$((SECONDS + PATIENCE))
  # shellcheck disable=SC2053
  until output=$("${@:3}" 2>&1) && [[ $output == $2 ]]; do
    if ((SECONDS > deadline)) || ! kill -0 "$qemu"; then
      printf 'FAIL %s\nexpected: %s\ngot: %s\n' "$1" "$2" "$output"
      return 1
    fi
    sleep 1
  done
  echo "ok   $1 ($SECONDS s)"
}

# tasks SERVICE: prints the distinct nodes and states of all tasks, including those that have failed.
tasks() { orca service ps --format '{{.Node}}:{{.CurrentState}}' "$1" | cut -d ' ' -f 1 | sort -u | xargs; }

# answers CURL_ARGUMENT...: prints the distinct responses to several requests.
answers() { for _ in {1..12}; do lan curl -fsS --max-time 30 "$@" || echo failed; done | sort -u | xargs; }

boot() {
  install -D -t root/bin "$GUEST_FILES/usr/bin/busybox"
  install "$ARM_ORCA" root/bin/orca
  install "$COMPAT_DIR/arm/init" root/init
  mkdir root/lib
  cp -r "$GUEST_FILES/usr/lib/modules" root/lib/
  (cd root && find . | cpio -o -H newc --quiet) >initrd
  rm -r root
  truncate -s 8G disk
  mkfs.ext4 -q disk

  lan ip tuntap add tap0 mode tap
  lan ip address add 10.98.1.254/24 dev tap0
  lan ip link set tap0 up
  lan sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'

  # The Cortex-A76 supports 16 KiB pages. QEMU ends with the test host's PID namespace.
  lan qemu-system-aarch64 -M virt -cpu cortex-a76 -smp 2 -m 3072 -nodefaults -no-user-config -display none -no-reboot \
    -kernel "$GUEST_FILES"/boot/vmlinuz-* -initrd initrd -serial file:console \
    -append 'console=ttyAMA0 quiet panic=-1 cgroup_disable=memory' \
    -drive file=disk,format=raw,if=virtio,cache=unsafe \
    -netdev tap,id=lan,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=lan,romfile= &
  qemu=$!

  expect "the machine has 16 KiB pages" '* 16 kB' arm grep -m 1 KernelPageSize /proc/self/smaps
  expect "the daemon starts" aarch64 arm orca -H unix:///run/orca/orca.sock info --format '{{.Architecture}}'
}

join_cluster() {
  orca swarm init --advertise-addr 10.98.0.1 >/dev/null
  arm orca swarm join --token "$(orca swarm join-token -q worker)" 10.98.0.1:2377
  expect "the node joins" 'ready aarch64' \
    orca node inspect --format '{{.Status.State}} {{.Description.Platform.Architecture}}' arm
}

# Writes the context of an image whose web server answers with the image's architecture.
write_context() {
  install -D -t context/amd64/bin "$(command -v busybox)"
  install -D -t context/arm64/bin "$GUEST_FILES/usr/bin/busybox"
  for architecture in amd64 arm64; do echo $architecture >context/$architecture/index.html; done
  head -c 1M /dev/urandom >context/large
  cat >context/Dockerfile <<'TEXT'
FROM scratch
ARG TARGETARCH
COPY $TARGETARCH large /
STOPSIGNAL KILL
ENTRYPOINT ["/bin/busybox"]
CMD ["httpd", "-f", "-h", "/"]
TEXT
}

build() { orca build -q --platform "$@" context >/dev/null; }

check_containers() {
  local run=(arm orca run --rm -q) image=registry.orca/both
  expect "a container runs" aarch64 "${run[@]}" --init $image uname -m
  expect "seccomp applies" '*not permitted*' "${run[@]}" $image sh -c '! busybox unshare -U busybox true'
  expect "a memory limit is only a warning" '*no memory cgroup*' "${run[@]}" --memory 64m $image true
}

check_network() {
  local service=(orca service create -d --network mesh) task
  orca network create -d overlay mesh >/dev/null
  "${service[@]}" --name both --mode global registry.orca/both
  "${service[@]}" --name x86 --constraint node.platform.arch==amd64 registry.orca/both
  expect "a multi-platform image runs on both nodes" 'arm:Running testhost:Running' tasks both

  task=$(arm orca ps -q --filter name=both)
  expect "the mesh carries a large file" "$(sha256sum <context/large)" \
    arm orca exec "$task" busybox sh -c 'busybox wget -qO- http://x86/large | busybox sha256sum'

  # With a single task, a request to the other node must cross the mesh.
  "${service[@]}" --name only-arm --constraint node.platform.arch==arm64 -p 8081:80 \
    --route host=arm.test,target=80,tls=off registry.orca/both
  for node in 10.98.0.1 $ARM; do
    expect "a published port of $node reaches the ARM task" arm64 answers "http://$node:8081"
    expect "the proxy of $node reaches the ARM task" arm64 answers -H Host:arm.test "http://$node"
  done
}

# check_placement WHAT NODE COMMAND...: creates a service with the command, whose tasks must all go to the node.
check_placement() {
  local id
  id=$("${@:3}")
  expect "$1" "$2:Running" tasks "$id" || failures=$((failures + 1))
  orca service rm "$id" >/dev/null
}

check_single_platforms() {
  local create=(service create -d --replicas 4) digest
  build linux/amd64 -t built-x86
  check_placement "a built x86 image stays off the ARM node" testhost orca "${create[@]}" built-x86

  build linux/arm64 -t built-arm
  check_placement "an ARM image that the manager built runs only on the ARM node" arm orca "${create[@]}" built-arm

  build linux/amd64,linux/arm64 --label from=archive -t loaded --output type=oci,dest=both.tar
  orca load -q -i both.tar
  check_placement "a loaded image runs on the platform that was loaded" testhost orca "${create[@]}" loaded

  check_placement "a global service skips the ARM node" testhost orca service create -d --mode global built-x86
  check_placement "the Engine API places tasks by their image" testhost \
    docker "${create[@]}" --no-resolve-image built-x86

  # No node has these images when their services are created.
  start_registry
  for tag in by-tag by-digest; do
    build linux/amd64 --label from=$tag --output type=oci,dest=$tag.tar
    orca image copy --platform linux/amd64 oci-archive:$tag.tar "$REGISTRY/x86:$tag" >/dev/null
  done
  digest=$(orca buildx imagetools inspect --format '{{.Manifest.Digest}}' "$REGISTRY/x86:by-digest")
  check_placement "a registry's x86 image stays off the ARM node" testhost orca "${create[@]}" "$REGISTRY/x86:by-tag"
  check_placement "so does one that is named by its digest" testhost orca "${create[@]}" "$REGISTRY/x86@$digest"
}

check_manager() {
  orca node promote arm >/dev/null
  expect "the node becomes a manager" '*only-arm*' arm orca service ls

  build linux/amd64 --label from=other -t elsewhere
  check_placement "another manager's x86 image stays off the ARM node" testhost \
    arm orca service create -d --replicas 4 elsewhere
}

trap '[ $? = 0 ] || tail -n 40 console' EXIT
boot
join_cluster
write_context
build linux/amd64,linux/arm64 --push -t registry.orca/both
check_containers
check_network
check_single_platforms
check_manager
expect "the node reports its missing controller" '*no memory cgroup*' arm orca info
((failures == 0))
