# Everything a person or CI does with this tree. `make demo` and `make test` install what they need (as root, with apt-get),
# or name it in one error.
SHELL := /bin/bash
.DEFAULT_GOAL := help
TARGET := target/$(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
export LIBSECCOMP_LIB_PATH ?= /usr/lib/$(shell gcc -print-multiarch 2>/dev/null || echo x86_64-linux-gnu)
ORCA := $(TARGET)/release/orca
BUILD_PACKAGES := gcc libc6-dev libseccomp-dev pkg-config
TEST_PACKAGES := apache2-utils apparmor bind9-dnsutils binutils buildah busybox-static conntrack cpio crun curl debootstrap docker-registry git golang-cfssl iperf3 iproute2 iptables iputils-ping kmod \
	nfs-kernel-server nftables openssh-client python3 qemu-system-x86 runc secilc skopeo tcpdump user-mode-linux util-linux wireguard-go wireguard-tools

.PHONY: help build demo demo-down test vm lint unit e2e sim sim-scale fuzz mutate bench bench-net bench-swarm bench-images leaks partition faults man deny

help: ## Show this list
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 14

# Where Rust's linker is lld, functions that came out the same in machine code are kept once (a sixteenth of the file), and tables for
# unwinding, which the standard library brings whatever a panic does, are left out (a tenth).
# A variable of its own: its commas would end the arguments of a function.
FOLDED := --config 'target."cfg(target_arch = \"x86_64\")".rustflags=["-Clink-arg=-Wl,--icf=all,--no-eh-frame-hdr,-Tscripts/no-unwinding.ld"]'
LINKED := $(if $(filter x86_64-%,$(notdir $(TARGET))),$(FOLDED))

build: ## Build the release binary
	@scripts/need $(BUILD_PACKAGES)
	cargo build --release --locked -p orca $(LINKED)

demo: build ## Start the daemon and the example application, and say what to try next
	@scripts/demo $(ORCA)

demo-down: ## End the example application
	$(ORCA) down -f examples/hello/compose.yml -v

test: ## Run every test
	@scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	@scripts/test

vm: ## Run the tests on other kernels alone: User-Mode Linux, and Debian's in virtual machines
	@scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	cargo test --locked -q -p orca --test e2e -- cgroup_v2:: vm:: --nocapture

lint: ## Formatting and clippy
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --locked -- -D warnings

sim: ## Run the simulator: make sim [SEED=n] [SEEDS=n] [NODES=n]
	cargo run $(if $(NODES),--release) --locked -q -p chaos-tests --bin sim -- $(if $(SEED),--seed $(SEED)) $(if $(SEEDS),--seeds $(SEEDS)) $(if $(NODES),--nodes $(NODES))

sim-scale: ## Time and memory of a leader that brings 10,000 to 1,000,000 tasks to run, as JSON lines
	for tasks in 10000 100000 1000000; do cargo run --release --locked -q -p chaos-tests --bin sim -- --scale $$tasks || exit 1; done

fuzz: ## Run the coverage-guided fuzz targets: make fuzz [TARGETS="dns compose"] [FUZZ_SECONDS=n]
	@scripts/need $(BUILD_PACKAGES) g++ util-linux
	@scripts/fuzz $(TARGETS)

mutate: ## Run the seeded mutation tests for longer: make mutate [SEED=n] [FUZZ_ROUNDS=n] [FUZZ_SECONDS=n]
	SEED=$(or $(SEED),$$(date +%s)) FUZZ_ROUNDS=$(or $(FUZZ_ROUNDS),100) cargo test --locked -p image --lib -- --nocapture fuzz_tests::mutated
	SEED=$(or $(SEED),$$(date +%s)) FUZZ_ROUNDS=$(or $(FUZZ_ROUNDS),100) cargo test --locked -p net --test interop -- --nocapture
	FUZZ_SECONDS=$(or $(FUZZ_SECONDS),60) cargo test --locked -p compose-spec --test properties -- --nocapture mutated

bench: build ## Print ratios against peers as JSON lines
	@scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) docker.io
	@scripts/bench $(ORCA)

bench-net: build ## Print how the network compares with its peers as JSON lines
	@scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) docker.io
	@scripts/bench-net $(ORCA)

bench-swarm: build ## Print ratios against Docker Swarm, on hosts of their own, as JSON lines
	@scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) docker.io
	@# Built for speed: what it takes of the processors the cluster does not have.
	CARGO_PROFILE_RELEASE_OPT_LEVEL=3 cargo build --release --locked -q -p api --example commits
	@scripts/bench-swarm $(ORCA)

bench-images: build ## Print what builds, pulls and images between nodes take as JSON lines
	@scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) docker.io
	cargo build --locked -q -p chaos-tests --bin cluster
	@scripts/bench-images $(ORCA) $(TARGET)/debug/cluster

leaks: ## Start and remove 200 containers and count what is left
	ORCA_LEAKS=200 cargo test --locked -q -p orca --test e2e -- leaks::

partition: ## Ping while session keys change, then cut a node off for an hour: make partition [SECONDS=n] [PING_SECONDS=n]
	ORCA_PING_SECONDS=$(or $(PING_SECONDS),140) cargo test --locked -q -p net --test interop -- --nocapture
	ORCA_PARTITION_SECONDS=$(or $(SECONDS),3600) cargo test --locked -q -p orca --test e2e -- --nocapture partition::node_restarts_tasks_after_boot

faults: ## Kill daemon, netd and shims before every step of create, start, stop and rm: make faults [FAULTS=n] [SEED=n]
	ORCA_FAULTS=$(or $(FAULTS),all) ORCA_SEED=$(or $(SEED),1) cargo test --locked -q -p orca --test e2e -- --nocapture faults::

man: build ## Write manual pages into target/man
	$(ORCA) man target/man

deny: ## Check dependencies for licences, sources and security advisories
	@command -v cargo-deny >/dev/null || cargo install --locked cargo-deny
	cargo deny check licenses bans sources
	@if cargo deny fetch db; then cargo deny check advisories; \
	else echo "orca: security advisories were NOT checked: the RustSec database is unreachable" >&2; fi
