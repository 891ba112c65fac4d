# Entry points for developers and CI. Targets install the Debian packages that they need when run as root, and otherwise
# list them in one error. Only `demo` installs them with sudo.
SHELL := /bin/bash
.DEFAULT_GOAL := help
TARGET := target/$(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
export LIBSECCOMP_LIB_PATH ?= /usr/lib/$(shell gcc -print-multiarch 2>/dev/null || echo x86_64-linux-gnu)
ORCA := $(TARGET)/release/orca
QUICK_ORCA := $(TARGET)/debug/orca

BUILD_PACKAGES := gcc libc6-dev libseccomp-dev pkg-config protobuf-compiler
ROOTLESS_PACKAGES := passt uidmap
TEST_PACKAGES := apache2-utils bind9-dnsutils bsdutils busybox-static conntrack containernetworking-plugins crun curl debootstrap docker-registry \
	e2fsprogs git golang-cfssl iperf3 iproute2 iptables iputils-ping jq mount nftables openssh-client openssl pebble python3 \
	haproxy knot restic runc skopeo tcpdump util-linux bzip2 xz-utils zstd perl wget $(ROOTLESS_PACKAGES) \
	binutils cpio debian-archive-keyring kmod qemu-system-x86 udev
# tools/scripts/rootfs would install these while other tests run. Adding their users replaces /etc/passwd, which detaches
# the mounts that the rootless tests have on it.
IMAGE_PACKAGES := nginx-light postgresql-15 redis-server redis-tools
EXTERNAL_PACKAGES := apparmor buildah lintian nfs-kernel-server postgresql-client-15 \
	fuse3 rclone secilc systemd user-mode-linux wireguard-go wireguard-tools
BENCH_PACKAGES := debian-archive-keyring nghttp2-client nginx-light passt uidmap wireguard-tools wrk
PROXY_PACKAGES := fcgiwrap gunicorn nghttp2-client nginx-light python3-grpcio python3-websockets
CHAOS_PACKAGES := busybox-static e2fsprogs iproute2 mount nftables python3 util-linux
BROWSER_PACKAGES := busybox-static chromium curl fonts-dejavu-core fonts-inter iproute2 nftables procps util-linux

PREFIX ?= /usr/local
PLATFORMS := linux-x86_64 linux-aarch64 darwin-aarch64 darwin-x86_64
PROFILE := release

# clippy-driver is a complete compiler. Building with it lints the code without compiling it a second time.
CLIPPY := RUSTC_WORKSPACE_WRAPPER=$(shell clippy-driver --version >/dev/null 2>&1 && command -v clippy-driver)

.PHONY: help web web-check lint docs build install dist quick demo demo-down check check-cross test test-release test-client test-external test-upgrade test-cgroup-v2 test-distributions test-network-vm test-docker-cli test-clients test-conformance record-docker test-all sim sim-scale \
	test-runtime test-rootless test-arm test-public test-kube test-install test-rebuild test-proxy record-proxies test-dashboard screenshots fuzz mutate bench-peers bench bench-engine bench-matrix bench-host bench-net bench-swarm bench-images bench-data bench-scale bench-servers bench-tenants leaks partition faults power-cuts chaos man deny

help: ## Show this list
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 15

web: ## Bundle the dashboard's web UI, which the binary embeds. DASHBOARD=no skips this, for a build without Node.js
	@$(if $(filter no,$(DASHBOARD)),:,tools/scripts/web bundle)

web-check: web ## Check the types, lints and format of the web UI
	@$(if $(filter no,$(DASHBOARD)),:,tools/scripts/web check)

lint: ## Check shell files with shellcheck, and Python files with ruff and mypy: make lint [ARGS=--fix]
	@tools/scripts/lint $(filter --fix,$(ARGS))
	@python3 -B tools/scripts/test_lint.py --quiet

docs: ## Build the manual as a site in target/site, and check its links
	@tools/scripts/need python3
	@tools/scripts/with-tool mdbook tools/scripts/site

build: web ## Build the optimized release binary
	@tools/scripts/need $(BUILD_PACKAGES)
	cargo build --release --locked -p orca

install: build ## Install the release binary, man pages and completions: make install [PREFIX=/usr/local]
	tools/packaging/stage $(ORCA) $(DESTDIR)$(PREFIX)

dist: web docs ## Write a release into target/dist: make dist [PLATFORMS="linux-aarch64 darwin-aarch64"] [PROFILE=dev]
	@tools/scripts/need $(BUILD_PACKAGES) python3
	$(if $(filter dev,$(PROFILE)),$(CLIPPY)) tools/packaging/release $(PROFILE) $(PLATFORMS)

quick: web ## Build an unoptimized binary, for the demo and the tests
	@tools/scripts/need $(BUILD_PACKAGES)
	$(CLIPPY) cargo build --locked -p orca

demo: export NEED_WITH_SUDO := yes
demo: quick ## Start the daemon and an example application
	@[ "$$(id -u)" = 0 ] || tools/scripts/need $(ROOTLESS_PACKAGES)
	@tools/scripts/demo $(QUICK_ORCA)

demo-down: ## Remove the example application
	$(QUICK_ORCA) down -f examples/hello/compose.yml -v

check: web-check lint docs ## Run the format check, lints, unit tests and the simulator (no root needed): make check [ARGS=filter]
	@tools/scripts/need $(BUILD_PACKAGES) curl perl python3 wget
	@$(CLIPPY) tools/scripts/test check $(ARGS)

check-cross: ## Type-check the client for macOS and the whole binary for ARM Linux (needs rustup)
	@tools/scripts/need $(BUILD_PACKAGES)
	@tools/scripts/check-cross

test: web-check lint docs ## Run `check` and the end-to-end tests (needs root): make test [ARGS=filter]
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) $(IMAGE_PACKAGES)
	@$(CLIPPY) tools/scripts/test test $(ARGS)

test-release: build ## Run the end-to-end tests on the release binary (needs root): make test-release [ARGS=filter]
	@tools/scripts/need $(TEST_PACKAGES) $(IMAGE_PACKAGES)
	@ORCA_TEST_BINARY="$(CURDIR)/$(ORCA)" $(CLIPPY) tools/scripts/test test -E 'binary(e2e) - test(/^quarantine::|managers_with_different_rules/)' $(ARGS)

# The tests then put the full binary back in its place, for the daemon.
test-client: web ## Drive a daemon with the client-only build, as used on macOS (needs root)
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	$(CLIPPY) cargo build --locked -p orca --no-default-features
	install -D $(QUICK_ORCA) target/client/orca
	@ORCA_TEST_CLIENT="$(CURDIR)/target/client/orca" $(CLIPPY) tools/scripts/test client $(ARGS)

test-external: ## Run the tests with virtual machines and third-party clients (needs root)
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) $(EXTERNAL_PACKAGES)
	@$(CLIPPY) tools/scripts/test external $(ARGS)

# Cargo ignores .cargo/config.toml for a Git source, unless it runs in the checkout.
INSTALL_TESTS := ^(docs::readme|attach::init_forwards|cluster::(workers_join|cluster_survives))
test-install: web ## Test the binary that `cargo install --git` builds from the last commit (needs root): make test-install [PROFILE=dev]
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	cd / && env -u LIBSECCOMP_LIB_PATH cargo install --locked --force --git "file://$(CURDIR)" --profile $(PROFILE) \
		--root "$(CURDIR)/target/installed" --target-dir "$(CURDIR)/target/installed/build" orca
	@ORCA_TEST_BINARY="$(CURDIR)/target/installed/bin/orca" $(CLIPPY) tools/scripts/test test -E 'binary(e2e) & test(/$(INSTALL_TESTS)/)'

# The last commit that writes the previous format of the Raft log.
PREVIOUS_FORMAT_COMMIT := c694da8f2

test-upgrade: web ## Upgrade clusters from the previous format under load, with kills at each step (needs root)
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	@previous=$$(tools/scripts/build-commit $(PREVIOUS_FORMAT_COMMIT)) && \
		ORCA_TEST_PREVIOUS="$$previous" $(CLIPPY) tools/scripts/test upgrade $(ARGS)

test-cgroup-v2: build ## Run the container scenarios in a VM with systemd and cgroup v2 (needs root): make test-cgroup-v2 [ARGS=pattern]
	@tools/scripts/need $(TEST_PACKAGES)
	ORCA_E2E=$$($(CLIPPY) cargo test --workspace --locked --no-run --message-format json-render-diagnostics | \
		jq -r 'select(.target.name == "e2e").executable') chaos-tests/compat/cgroup-v2/run $(ORCA) $(ARGS)

test-distributions: quick ## Run the main path on emulated Debian servers (needs root): make test-distributions [SERVERS=debian12-ufw]
	for server in $(or $(SERVERS),debian12-ufw debian13-firewalld); do \
		chaos-tests/compat/distributions/run $(or $(ORCA_TEST_BINARY),$(QUICK_ORCA)) $$server || exit; done

test-network-vm: web ## Run the network tests on Linux 5.10 with kernel WireGuard (needs root): make test-network-vm [SUITE=bookworm] [ARGS=filter]
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	chaos-tests/compat/distributions/network "$$($(CLIPPY) cargo test --workspace --locked --no-run --message-format json-render-diagnostics | \
		jq -r 'select(.target.src_path // "" | endswith("/crates/net/tests/main.rs")).executable')" $(or $(SUITE),bullseye) $(ARGS)

test-runtime: quick ## Run the container scenarios on dockerd with `orca runtime` (needs root): make test-runtime [ARGS=runtime/exec]
	@tools/scripts/need $(TEST_PACKAGES)
	chaos-tests/compat/run --runtime $(QUICK_ORCA) $(or $(ARGS),containers/ runtime/ volumes/ compose_file/)

test-rootless: quick ## Run the differential scenarios on a rootless daemon (needs root): make test-rootless [ARGS=dns/]
	@tools/scripts/need $(TEST_PACKAGES) passt procps uidmap
	echo $(or $(ARGS),$$(ls -p chaos-tests/compat/scenarios)) | xargs -P 3 -n 1 chaos-tests/compat/run --rootless $(QUICK_ORCA)

test-arm: quick ## Join an emulated aarch64 node to an x86_64 cluster (needs root and rustup)
	@tools/scripts/need $(TEST_PACKAGES) binutils cpio debian-archive-keyring kmod qemu-system-arm
	arm=$$(tools/packaging/build linux-aarch64 dev) && chaos-tests/compat/arm/run $(QUICK_ORCA) "$$arm"

# Building like `make test` reuses its artifacts, which include the `orca` and `cluster` binaries.
test-dashboard: web ## Test the dashboard in Chromium on a cluster of three nodes (needs root): make test-dashboard [ARGS=logs]
	@tools/scripts/need $(BUILD_PACKAGES) $(BROWSER_PACKAGES)
	@tools/scripts/web tools
	$(CLIPPY) cargo test --workspace --locked --no-run --quiet
	cd crates/dashboard/web && ORCA_TEST_BINARY="$(CURDIR)/$(QUICK_ORCA)" npm test --silent -- $(ARGS)

screenshots: ## Capture every dashboard page into target/dashboard-tests, and update the README's image (needs root)
	ORCA_TEST_SCREENSHOTS=1 $(MAKE) test-dashboard

test-docker-cli: web ## Run the differential scenarios through Docker's CLI, and compare its flags with Orca's (needs root): make test-docker-cli [AREAS="dns swarm"]
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	$(CLIPPY) cargo test --workspace --locked --no-run --quiet
	chaos-tests/compat/run --exec $(QUICK_ORCA) "$(CURDIR)/chaos-tests/compat/flags"
	printf '%s\n' $(or $(AREAS),$$(ls chaos-tests/compat/scenarios)) | xargs -P 3 -I AREA chaos-tests/compat/run --docker-cli $(QUICK_ORCA) AREA/

test-clients: quick ## Test the Engine API with Docker's CLI and other real clients (needs root): make test-clients [ARGS=traefik]
	@tools/scripts/need $(TEST_PACKAGES) openssh-server passt python3-venv uidmap
	chaos-tests/compat/clients/run $(QUICK_ORCA) $(ARGS)

test-conformance: ## Run a suite of Compose cases from outside the repository: make test-conformance CASES=DIRECTORY
	@[ -d "$(CASES)" ] || { echo "CASES must name a directory of cases: make test-conformance CASES=DIRECTORY" >&2; exit 2; }
	COMPOSE_CASES="$$(realpath "$(CASES)")" $(CLIPPY) cargo test --locked -q -p compose-spec --test integration -- --nocapture conformance::given_suite

test-kube: quick ## Run a kubelet on Orca, and compare `orca kube deploy` with one on containerd (needs root and micromamba)
	@tools/scripts/need $(TEST_PACKAGES)
	chaos-tests/compat/kube/run-kubelet $(QUICK_ORCA)
	chaos-tests/compat/kube/compare-pods $(QUICK_ORCA)

test-rebuild: quick ## Destroy a cluster and rebuild it from a real S3 server (needs root and micromamba)
	@tools/scripts/need $(CHAOS_PACKAGES) prometheus-alertmanager restic
	chaos-tests/rebuild $(QUICK_ORCA)

test-public: build ## Pull and start 100 popular images (needs root and the internet): make test-public [ARGS=postgres]
	@tools/scripts/need curl iproute2 mount nftables slirp4netns util-linux
	chaos-tests/compat/public/run $(ORCA) $(ARGS)

test-proxy: quick ## Compare the HTTP proxy with the recorded results of Caddy and Traefik (needs root): make test-proxy [ARGS=grpc]
	@tools/scripts/need $(TEST_PACKAGES) $(PROXY_PACKAGES)
	chaos-tests/compat/proxy/run $(QUICK_ORCA) $(ARGS)

record-proxies: ## Record how Caddy and Traefik behave (needs root and micromamba): make record-proxies [ARGS=grpc]
	@tools/scripts/need $(TEST_PACKAGES) $(PROXY_PACKAGES)
	chaos-tests/compat/proxy/run --record $(ARGS)

record-docker: ## Record how real Docker behaves in the scenarios of chaos-tests/compat/ (needs root): make record-docker [ARGS=dns/]
	@tools/scripts/need $(TEST_PACKAGES)
	chaos-tests/compat/run --record $(ARGS)

test-all: deny check-cross record-docker test sim test-release test-install test-client test-dashboard test-docker-cli test-external test-upgrade test-cgroup-v2 test-distributions test-network-vm test-runtime test-rootless test-clients test-kube test-proxy test-rebuild test-arm power-cuts ## Refresh Docker's recorded behaviour, then run every test
	$(MAKE) check PROPTEST_RNG_SEED=$$(date +%s) ORCA_ALL_SEEDS=1 SEEDS=40
	$(MAKE) chaos MINUTES=0 SEED=1

sim: ## Run the simulator: make sim [SEED=n] [SEEDS=n] [NODES=n] [SCENARIO=name]
	cargo run $(if $(NODES),--release) --locked -q -p simulator --bin sim -- $(if $(SEED),--seed $(SEED)) $(if $(SEEDS),--seeds $(SEEDS)) $(if $(NODES),--nodes $(NODES)) $(if $(SCENARIO),--scenario $(SCENARIO))

sim-scale: ## Measure a simulated leader's time and memory to start 10,000 to 1,000,000 tasks
	for tasks in 10000 100000 1000000; do cargo run --release --locked -q -p simulator --bin sim -- --scale $$tasks || exit 1; done

fuzz: ## Run the coverage-guided fuzz targets: make fuzz [TARGETS="dns compose"] [FUZZ_SECONDS=n]
	@tools/scripts/need $(BUILD_PACKAGES) g++ util-linux
	@tools/scripts/fuzz $(TARGETS)

mutate: ## Run the seeded mutation tests for longer: make mutate [SEED=n] [FUZZ_ROUNDS=n]
	SEED=$(or $(SEED),$$(date +%s)) FUZZ_ROUNDS=$(or $(FUZZ_ROUNDS),100) cargo test --locked -p image -p builder --lib -- --nocapture fuzz_tests::mutated
	SEED=$(or $(SEED),$$(date +%s)) FUZZ_ROUNDS=$(or $(FUZZ_ROUNDS),100) cargo test --locked -p net --test integration -- --nocapture interop::
	FUZZ_ROUNDS=$(or $(FUZZ_ROUNDS),100) cargo test --locked -p compose-spec --test integration properties::mutated
	SEED=$(or $(SEED),$$(date +%s)) FUZZ_ROUNDS=$(or $(FUZZ_ROUNDS),100) cargo test --locked -p orca-fuzz --lib tests::mutated

# tools/benches/run appends its results to target/bench/results.jsonl. Selecting `orca` as well keeps the dependencies' features
# the same as in `make build`, so they are not compiled again.
BUILD_BENCHES := cargo build --release --locked -q -p orca -p orca-benches

# This comes before `build`, so that a missing prerequisite is reported without a long wait.
bench-peers:
	@tools/scripts/need $(BENCH_PACKAGES)
	@tools/benches/install-peers "$${COMPAT_CACHE:-target/compat}"

bench: bench-peers build ## Compare with Docker, Podman, Nomad and others, and update the tables in the docs (needs root): make bench [ROUNDS=n]
	@tools/scripts/need $(TEST_PACKAGES) e2fsprogs
	cargo build --locked -q -p testkit --bin guest
	@tools/benches/headline $(ORCA)

bench-engine: bench-peers build ## Benchmark one node against Docker, Podman and crun (needs root): make bench-engine [ARGS="run_rm ps"]
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	$(if $(filter compose_load,$(or $(ARGS),compose_load)),$(BUILD_BENCHES) --bin compose_load)
	$(if $(filter pods,$(or $(ARGS),pods)),$(BUILD_BENCHES) --bin cri_pods)
	@tools/benches/run engine $(ORCA) $(ARGS)

bench-matrix: bench-peers build ## Time every everyday operation through each interface, at two sizes (needs root): make bench-matrix [ARGS=matrix_images]
	@tools/scripts/need $(TEST_PACKAGES)
	@tools/benches/run matrix $(ORCA) $(ARGS)

bench-host: bench-peers build ## Benchmark boot time and memory against Docker in a systemd guest (needs root)
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) e2fsprogs
	cargo build --locked -q -p testkit --bin guest
	@tools/benches/run host $(ORCA) $(ARGS)

bench-net: bench-peers build ## Benchmark networking against wireguard-go, VXLAN and Docker (needs root)
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) $(EXTERNAL_PACKAGES)
	$(BUILD_BENCHES) --bin net_apply --bin net_load
	@tools/benches/run net $(ORCA) $(ARGS)

bench-swarm: bench-peers build ## Benchmark a cluster against Docker Swarm and Nomad (needs root)
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) $(EXTERNAL_PACKAGES) openssh-server rsync chromium
	@tools/scripts/web tools
	$(BUILD_BENCHES) --bin commits --bin stub_agents
	@tools/benches/run swarm $(ORCA) $(ARGS)

bench-images: bench-peers build ## Benchmark builds, pulls and image distribution (needs root)
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES) $(EXTERNAL_PACKAGES)
	cargo build --locked -q -p testkit --bin cluster
	@tools/benches/run images $(ORCA) $(ARGS)

bench-data: build ## Benchmark backups against restic, standbys and failover (needs root): make bench-data [ARGS=pause_xfs]
	@tools/scripts/need $(CHAOS_PACKAGES) restic xfsprogs
	@tools/benches/run data $(ORCA) $(ARGS)

bench-scale: build ## Benchmark three managers with stub agents (needs root): make bench-scale [NODES="100 1000"]
	@tools/scripts/need $(BUILD_PACKAGES) $(TEST_PACKAGES)
	$(BUILD_BENCHES) --bin stub_agents --bin overload
	@tools/benches/run scale $(ORCA) $(ARGS)

bench-servers: build ## Benchmark `node add` and `stack deploy --build` on three blank guests (needs root)
	@tools/scripts/need $(TEST_PACKAGES) e2fsprogs openssh-client
	cargo build --locked -q -p testkit --bin servers
	@tools/benches/run servers $(ORCA) $(ARGS)

bench-tenants: build ## Benchmark a leader while a deployer attacks it (needs root): make bench-tenants [ARGS=replicas]
	@tools/scripts/need $(TEST_PACKAGES) nghttp2-client
	@tools/benches/run tenants $(ORCA) $(ARGS)

leaks: ## Start and remove 200 containers and check for leaked resources
	ORCA_LEAKS=200 cargo test --locked -q -p orca --test e2e -- leaks::

partition: ## Ping across WireGuard rekeying, then partition a node for an hour: make partition [SECONDS=n] [PING_SECONDS=n]
	ORCA_PING_SECONDS=$(or $(PING_SECONDS),140) cargo test --locked -q -p net --test integration -- --nocapture interop::
	ORCA_PARTITION_SECONDS=$(or $(SECONDS),3600) cargo test --locked -q -p orca --test e2e -- --nocapture partition::node_restarts_tasks_after_boot

faults: ## Kill the daemon, netd and shims at each step of create, start, stop and rm: make faults [FAULTS=n] [SEED=n]
	ORCA_FAULTS=$(or $(FAULTS),all) ORCA_SEED=$(or $(SEED),1) cargo test --locked -q -p orca --test e2e -- --nocapture faults::

power-cuts: build ## Cut a host's power during pulls, builds, deployments and volume operations (needs root): make power-cuts [CUTS=200] [SEED=n]
	@tools/scripts/need $(TEST_PACKAGES)
	@ORCA_TEST_BINARY="$(CURDIR)/$(ORCA)" ORCA_CUTS=$(or $(CUTS),200) ORCA_SEED=$(or $(SEED),$$(date +%s)) \
		$(CLIPPY) tools/scripts/test power-cuts --no-capture

chaos: quick ## Run databases and a web application on five nodes under random faults (needs root): make chaos [MINUTES=n] [SEED=n] [LONG=n]
	@tools/scripts/need $(CHAOS_PACKAGES)
	@chaos-tests/run $(QUICK_ORCA) $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SEED),--seed $(SEED)) $(if $(LONG),--long $(LONG)) $(CHAOS_ARGS)

man: build ## Write man pages into target/man
	$(ORCA) man target/man

deny: ## Check dependencies for licences, sources and security advisories
	@tools/scripts/with-tool cargo-deny tools/scripts/deny
