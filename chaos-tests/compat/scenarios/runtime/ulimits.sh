# --ulimit sets soft and hard limits. A limit that the kernel refuses is an error at start.
# Source: moby TestRunWithUlimits; runc tests/integration/rlimits.bats.
docker run --rm --ulimit nofile=42 --ulimit nproc=100:200 --ulimit core=0 --ulimit stack=1048576:2097152 busybox \
  grep -E 'open files|processes|core|stack' /proc/self/limits
mentions 'not permitted' docker run --rm --ulimit nofile=4000000000 busybox true
