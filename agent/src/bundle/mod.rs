//! Builds the OCI runtime configuration from an image, a container spec and host information. Docker's defaults apply
//! to anything that the spec does not set. Pure.
//!
//! - [`capabilities`], [`seccomp`]: process privileges
//! - [`environment`]: arguments, environment variables and working directory
//! - [`logging`]: log driver configuration
//! - [`devices`]: device nodes in `/dev`
//! - [`cdi`]: devices described by vendors' CDI files
//! - `resources`, [`block_io`]: cgroup limits and rlimits
//! - [`mounts`]: mounts and masked paths
//! - [`userns`], `keep_id`: user namespace remapping
//! - [`pod`]: what the containers of a kubelet have in addition
//! - [`selinux`]: SELinux labels
//! - `effective`: settings that have no effect on this host
//! - [`systemd`]: containers whose init process is systemd
//! - [`validate`]: spec validation before a container is created

mod block_io;
pub mod capabilities;
pub mod cdi;
mod commit_config;
mod devices;
mod effective;
mod environment;
mod keep_id;
pub mod logging;
mod mounts;
pub mod pod;
mod resources;
pub mod seccomp;
pub mod selinux;
pub mod systemd;
#[cfg(test)]
mod tests;
pub mod userns;
mod validate;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::shim::IdMap;
use model::user::ExecUser;
use model::{CgroupnsMode, ContainerId, ContainerSpec, IpcMode, NamespaceMode, PidMode, SeccompProfile, Setting};
use oci::manifest::RunConfig;
use oci_spec::runtime::{
    Capabilities, Capability, Hook, HookBuilder, Hooks, LinuxBuilder, LinuxCapabilitiesBuilder, LinuxNamespace,
    LinuxNamespaceBuilder, LinuxNamespaceType, LinuxSeccomp, Process, ProcessBuilder, RootBuilder, Spec, SpecBuilder,
    UserBuilder,
};

use crate::{Error, Result};

pub use block_io::{DeviceNumbers, devices as limited_devices};
pub use cgroup::access::Access as CgroupAccess;
pub use commit_config::{commit_run_config, override_run_config};
pub use devices::HostDevice;
pub use effective::{Discarded, EffectiveSpec};
pub use environment::{args, environment, has_implicit_term, working_dir};
pub use keep_id::{KeepId, user};
pub use mounts::RECURSIVE_READ_ONLY;
pub use validate::{check, check_ipc_shareable, ipc_namespace_owner, pid_namespace_owner};

/// The name of Orca's built-in OCI runtime.
pub const BUILT_IN_RUNTIME: &str = "orca";

/// The default AppArmor profile. It is Docker's profile under Docker's name, so administrators and security scanners
/// recognize it, and a dockerd on the same host shares it.
pub const DEFAULT_PROFILE: &str = "docker-default";
/// AppArmor's name for running without a profile.
pub const UNCONFINED: &str = "unconfined";

/// The properties of the host that affect container configuration.
#[derive(Debug, Clone)]
pub struct HostInfo {
    /// Whether only cgroup v2 is mounted.
    pub unified_cgroups: bool,
    /// The cgroups that the daemon may manage.
    pub cgroup_access: CgroupAccess,
    /// Whether the kernel supports swap limits.
    pub swap_accounting: bool,
    /// The CPU architecture: `x86_64` or `aarch64`.
    pub architecture: String,
    /// The kernel's major and minor version.
    pub kernel: (u32, u32),
    /// The capabilities that the daemon can grant to containers.
    pub capabilities: BTreeSet<&'static str>,
    /// The daemon's own `oom_score_adj`.
    pub oom_score_adj: i32,
    /// The restrictions of the daemon's user namespace, or `None` in the host's.
    pub unprivileged: Option<Unprivileged>,
    pub hostname: String,
    /// The names of the available cgroup controllers.
    pub controllers: BTreeSet<String>,
    /// The mount point of each cgroup v1 hierarchy, keyed by controller name or by a combined name such as
    /// `cpu,cpuacct`. The hierarchies of systemd are `systemd` and `unified`. Empty on cgroup v2.
    pub cgroup_hierarchies: BTreeMap<String, PathBuf>,
    /// Whether the kernel supports real-time CPU limits for cgroups.
    pub realtime_cpu: bool,
    /// The name of the cgroup file that sets the block I/O weight, if the kernel has one.
    pub io_weight: Option<String>,
    /// The CPUs that are online.
    pub cpus: BTreeSet<u32>,
    /// The NUMA memory nodes that are online.
    pub memory_nodes: BTreeSet<u32>,
    /// The sysfs paths of the CPUs' thermal throttle counters. They leak information about other workloads, so they are
    /// masked as in Docker (GHSA-6fw5-f8r9-fgfm).
    pub thermal_paths: Vec<String>,
    /// Whether time namespaces can be created.
    pub time_namespaces: bool,
    /// Whether AppArmor is enabled.
    pub apparmor: bool,
    /// Whether the default AppArmor profile is loaded.
    pub default_profile: bool,
    /// Whether SELinux is enabled.
    pub selinux: bool,
    /// The paths of additional OCI runtimes, keyed by name. A reload of the configuration replaces them.
    pub runtimes: Arc<parking_lot::RwLock<BTreeMap<String, PathBuf>>>,
    /// The directories that contain CDI specifications.
    pub cdi: Vec<PathBuf>,
    /// The ulimits of containers that do not set them, by name.
    pub default_ulimits: BTreeMap<String, model::Ulimit>,
    /// The UID and GID mappings for `--userns-remap`, if enabled.
    pub users: Option<IdMap>,
    /// Whether bind mounts are idmapped, so that files show the same owner IDs in the container as on the host.
    pub idmapped_binds: bool,
    /// The user who runs the daemon, unless that is root.
    pub rootless: Option<model::Rootless>,
}

impl HostInfo {
    /// Returns whether `name` selects the built-in runtime. Docker's names for its default runtime do, unless the
    /// daemon has a runtime of that name.
    pub fn is_built_in_runtime(&self, name: &str) -> bool {
        name == BUILT_IN_RUNTIME
            || matches!(name, "runc" | "io.containerd.runc.v2") && !self.runtimes.read().contains_key(name)
    }
}

/// What a daemon can give to containers if it is root only in a user namespace, as in rootless mode or under LXC.
#[derive(Debug, Clone, Default)]
pub struct Unprivileged {
    /// The IDs that exist in the namespace.
    pub ids: IdMap,
    /// The daemon's finite hard limits, which it cannot raise, by ulimit name.
    pub hard_limits: BTreeMap<&'static str, u64>,
    /// Whether the host has `/dev/mqueue`.
    pub has_queues: bool,
}

/// The init processes of the other containers whose namespaces a container joins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NamespaceOwners {
    /// The container whose PID namespace is joined.
    pub pid: Option<NamespaceOwner>,
    /// The container whose IPC namespace and `/dev/shm` are shared.
    pub ipc: Option<NamespaceOwner>,
}

/// The init process of a container whose namespace another container joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NamespaceOwner {
    /// The PID in the host's PID namespace.
    pub process: u32,
    /// The container that the process belongs to.
    pub container: ContainerId,
}

/// A mount whose source has been prepared on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountPoint {
    /// The absolute path in the container.
    pub target: String,
    /// The mount type: `bind` or `tmpfs`.
    pub kind: &'static str,
    /// The path on the host, or `tmpfs`.
    pub source: PathBuf,
    /// Mount options, as in mount(8).
    pub options: Vec<String>,
}

/// The inputs for building a container's OCI configuration.
#[derive(Debug)]
pub struct BundleInput<'a> {
    pub id: ContainerId,
    /// The container spec given by the user.
    pub spec: &'a ContainerSpec,
    /// The image's runtime configuration.
    pub image: &'a RunConfig,
    /// The entrypoint followed by the command.
    pub args: &'a [String],
    /// The user that the process runs as.
    pub user: &'a ExecUser,
    /// Supplementary groups in addition to the user's own.
    pub groups: &'a [u32],
    /// The path at which the root filesystem will be mounted.
    pub rootfs: &'a Path,
    /// The prepared volumes, bind mounts, tmpfs mounts and files.
    pub mounts: &'a [MountPoint],
    /// The devices in the spec, or all host devices if the container is privileged.
    pub devices: &'a [HostDevice],
    /// The container's hostname.
    pub hostname: &'a str,
    /// The major and minor numbers of the block devices that have I/O limits, keyed by path.
    pub block_devices: &'a DeviceNumbers,
    /// The containers whose PID or IPC namespace this container joins.
    pub peers: NamespaceOwners,
    /// The path at which the shim mounts another container's `/dev/shm`.
    pub shm: &'a Path,
    /// The path of the container's network namespace, or `None` for host networking.
    pub netns: Option<&'a Path>,
    /// The cgroup path, relative to each hierarchy's root. It must not be empty, or the runtime would use its caller's
    /// cgroup.
    pub cgroup: &'a Path,
    /// The edits that CDI devices make to the container. Only their environment variables and hooks are read from this
    /// field.
    pub edits: &'a cdi::Edits,
    /// The path at which the container's user namespace is bind-mounted, and its ID mappings. `None` uses the host's
    /// user namespace.
    pub users: Option<(&'a Path, &'a IdMap)>,
    pub host: &'a HostInfo,
}

impl BundleInput<'_> {
    /// Returns whether devices are bind-mounted, because device nodes cannot be created in a user namespace.
    fn binds_devices(&self) -> bool {
        self.users.is_some() || self.host.unprivileged.is_some()
    }
}

/// Returns the container's hostname: the spec's if set, the host's with host networking, and otherwise the short
/// container ID.
pub fn hostname(id: ContainerId, spec: &ContainerSpec, host_network: bool, host: &HostInfo) -> String {
    match &spec.hostname {
        Some(name) => name.clone(),
        None if host_network => host.hostname.clone(),
        None => id.short(),
    }
}

/// Returns the cgroup limits to apply when a container is updated. Per-device I/O limits are left unchanged.
///
/// # Errors
/// Returns an error that names the invalid option and its value.
pub fn resources(spec: &ContainerSpec, host: &HostInfo) -> Result<oci_spec::runtime::LinuxResources> {
    let mut spec = EffectiveSpec::new(spec, host).spec;
    let weight = spec.resources.limits.block_io.weight;
    spec.resources.limits.block_io = model::BlockIo { weight, ..model::BlockIo::default() };
    resources::resources(&spec, &[], host, &DeviceNumbers::new())
}

/// Builds the OCI runtime configuration of a container.
///
/// # Errors
/// Returns an error that names the option if the spec requests something invalid or unsupported.
pub fn runtime_spec(input: &BundleInput<'_>) -> Result<Spec> {
    let effective = EffectiveSpec::new(input.spec, input.host);
    let input = &BundleInput { spec: &effective.spec, ..*input };
    validate::systemd(input.spec, input.host)?;
    let root = RootBuilder::default().path(input.rootfs).readonly(input.spec.read_only).build()?;
    let mut builder = SpecBuilder::default()
        // Debian's crun does not accept a later version.
        .version("1.0.2")
        .root(root)
        .process(process(input)?)
        .mounts(mounts::mounts(input)?)
        .linux(linux(input)?);

    // Do not set a hostname in the host's UTS namespace.
    if input.spec.uts == NamespaceMode::Private {
        builder = builder.hostname(input.hostname);
        if let Some(domain) = &input.spec.domainname {
            builder = builder.domainname(domain.clone());
        }
    }

    if !input.spec.annotations.is_empty() {
        let annotations: HashMap<_, _> = input.spec.annotations.clone().into_iter().collect();
        builder = builder.annotations(annotations);
    }

    let mut config = builder.build()?;
    if input.spec.uts == NamespaceMode::Host {
        // Clear the builder's default hostname.
        config.set_hostname(None);
    }

    if !input.edits.hooks.is_empty() {
        config.set_hooks(Some(hooks(&input.edits.hooks)?));
    }
    Ok(config)
}

/// Converts CDI hooks to OCI hooks, grouped by lifecycle stage.
fn hooks(hooks: &[cdi::Hook]) -> Result<Hooks> {
    let of = |kind: cdi::HookKind| -> Result<Option<Vec<Hook>>> {
        let own: Vec<&cdi::Hook> = hooks.iter().filter(|hook| hook.kind == kind).collect();
        let build = |hook: &&cdi::Hook| {
            let mut builder = HookBuilder::default().path(&hook.path).args(hook.args.clone()).env(hook.env.clone());
            if let Some(timeout) = hook.timeout {
                builder = builder.timeout(timeout);
            }
            Ok::<_, Error>(builder.build()?)
        };
        (!own.is_empty()).then(|| own.iter().map(build).collect()).transpose()
    };

    let mut built = Hooks::default();
    // `prestart` is the deprecated name of `createRuntime`. Both run at the same point.
    #[allow(deprecated)]
    built
        .set_prestart(of(cdi::HookKind::Prestart)?)
        .set_create_runtime(of(cdi::HookKind::CreateRuntime)?)
        .set_create_container(of(cdi::HookKind::CreateContainer)?)
        .set_start_container(of(cdi::HookKind::StartContainer)?)
        .set_poststart(of(cdi::HookKind::Poststart)?);
    Ok(built)
}

fn process(input: &BundleInput<'_>) -> Result<Process> {
    let spec = input.spec;
    validate::oom_score(spec, input.host)?;
    let mut groups: Vec<u32> = input.user.additional_gids.iter().chain(input.groups).copied().collect();
    groups.sort_unstable();
    groups.dedup();
    if input.users.is_none() {
        validate::ids_exist(input.user.uid, groups.iter().copied().chain([input.user.gid]), input.host)?;
    }

    let user = UserBuilder::default().uid(input.user.uid).gid(input.user.gid).additional_gids(groups).build()?;
    let mut builder = ProcessBuilder::default()
        .terminal(spec.tty)
        .user(user)
        .args(input.args)
        .env(apply_cdi_env(environment(input), &input.edits.env))
        .cwd(environment::working_dir(spec, input.image))
        .capabilities(process_capabilities(input)?)
        .rlimits(resources::rlimits(spec, input.host)?);

    // Containers must not inherit the daemon's protection from the OOM killer.
    if let Some(score) = spec.oom_score_adj.or((input.host.oom_score_adj < 0).then_some(0)) {
        builder = builder.oom_score_adj(score);
    }
    if let Some(profile) = apparmor_profile(spec, input.host) {
        builder = builder.apparmor_profile(profile);
    }

    let mut process = builder.build()?;
    // The runtime rejects `Some(false)` together with a seccomp filter, so use `None` or `Some(true)`.
    process.set_no_new_privileges(spec.security.no_new_privileges.then_some(true));
    process.set_selinux_label(labels(spec, input.id, input.host).map(|labels| labels.process));
    Ok(process)
}

/// Returns the AppArmor profile named in the spec, or else the default profile. A privileged container has no profile
/// unless the spec names one.
pub fn apparmor_profile<'a>(spec: &'a ContainerSpec, host: &HostInfo) -> Option<&'a str> {
    match spec.security.apparmor.as_deref() {
        Some(UNCONFINED) => None,
        None => (host.default_profile && !spec.privileged).then_some(DEFAULT_PROFILE),
        named => named.filter(|_| host.apparmor),
    }
}

/// Returns the container's SELinux labels, or `None` if SELinux does not confine it, for example because it is
/// privileged.
pub fn labels(spec: &ContainerSpec, id: ContainerId, host: &HostInfo) -> Option<selinux::Labels> {
    let confined = host.selinux && !spec.privileged;
    confined.then(|| selinux::labels(&spec.security.labels, id)).flatten()
}

/// Applies the CDI environment variables to `env`, overriding variables of the same name.
fn apply_cdi_env(mut env: Vec<String>, edits: &[String]) -> Vec<String> {
    let name = |entry: &str| entry.split_once('=').map_or(entry.len(), |(name, _)| name.len());
    for edit in edits {
        env.retain(|entry| entry[..name(entry)] != edit[..name(edit)]);
        env.push(edit.clone());
    }
    env
}

/// Builds the process's capability sets.
///
/// As in Docker, the bounding, permitted and effective sets are equal for every user. execve(2) then leaves a user
/// other than root only the bounding set, because the inheritable and ambient sets are always empty.
fn process_capabilities(input: &BundleInput<'_>) -> Result<oci_spec::runtime::LinuxCapabilities> {
    let names = capabilities::resolve(input.spec, &input.host.capabilities)?;
    let parse = |name: &&str| name.parse::<Capability>().ok();
    let set: Capabilities = names.iter().filter_map(parse).collect();
    Ok(LinuxCapabilitiesBuilder::default()
        .bounding(set.clone())
        .permitted(set.clone())
        .effective(set)
        .inheritable(Capabilities::new())
        .ambient(Capabilities::new())
        .build()?)
}

fn linux(input: &BundleInput<'_>) -> Result<oci_spec::runtime::Linux> {
    let spec = input.spec;
    let devices = if input.binds_devices() { Vec::new() } else { devices::nodes(input.devices)? };
    let rules = devices::cgroup_rules(spec, input.devices)?;
    let visible = spec.privileged || spec.security.systempaths_unconfined;
    let (mut masked, read_only) = mounts::masked_and_readonly_paths(visible);
    masked.extend(input.host.thermal_paths.iter().filter(|_| !visible).cloned());

    let mut cgroup = PathBuf::from(input.cgroup);
    if input.host.unified_cgroups && systemd::has_delegated_cgroup(spec) {
        cgroup.push(model::cgroup::DELEGATED_CHILD);
    }

    let mut builder = LinuxBuilder::default()
        .namespaces(namespaces(input)?)
        .cgroups_path(cgroup)
        .resources(resources::resources(spec, &rules, input.host, input.block_devices)?)
        .devices(devices)
        .masked_paths(spec.security.masked_paths.clone().unwrap_or(masked))
        .readonly_paths(spec.security.read_only_paths.clone().unwrap_or(read_only));

    if input.mounts.iter().any(mounts::needs_propagation) {
        builder = builder.rootfs_propagation("rslave");
    }

    if !spec.sysctls.is_empty() {
        let sysctls: HashMap<_, _> = spec.sysctls.clone().into_iter().collect();
        builder = builder.sysctl(sysctls);
    }

    if let Some((_, map)) = input.users {
        builder = builder.uid_mappings(userns::mappings(&map.uids)?).gid_mappings(userns::mappings(&map.gids)?);
    }
    if let Some(filter) = seccomp_filter(input)? {
        builder = builder.seccomp(filter);
    }
    if let Some(labels) = labels(spec, input.id, input.host) {
        builder = builder.mount_label(labels.mount);
    }

    let mut linux = builder.build()?;
    if input.host.cgroup_access == CgroupAccess::None {
        linux.set_cgroups_path(None).set_resources(None);
    }
    Ok(linux)
}

/// Builds the seccomp filter. A privileged container has no filter unless the user supplies a profile.
fn seccomp_filter(input: &BundleInput<'_>) -> Result<Option<LinuxSeccomp>> {
    let capabilities = capabilities::resolve(input.spec, &input.host.capabilities)?;
    let target = seccomp::Target {
        capabilities: &capabilities,
        architecture: &input.host.architecture,
        kernel: input.host.kernel,
    };

    match &input.spec.security.seccomp {
        SeccompProfile::Unconfined => Ok(None),
        SeccompProfile::Default if input.spec.privileged => Ok(None),
        SeccompProfile::Default => seccomp::default_filter(target).map(Some),
        SeccompProfile::Custom(profile) => seccomp::filter(profile, target),
    }
}

/// Returns the signal that asks the container to stop.
///
/// # Errors
/// Fails if the spec or the image names an unknown signal.
pub fn stop_signal(spec: &ContainerSpec, image: Option<&RunConfig>) -> Result<i32> {
    let signal = spec.stop_signal.as_deref().or_else(|| image?.stop_signal.as_deref()).filter(|text| !text.is_empty());
    let signal = signal.or((spec.systemd == model::SystemdMode::Always).then_some(systemd::STOP_SIGNAL));
    signal.map_or(Ok(model::signal::TERM), parse_signal)
}

/// Parses a signal name or number.
///
/// # Errors
/// Returns [`Error::Signal`] if `text` is not a valid signal.
pub fn parse_signal(text: &str) -> Result<i32> {
    model::signal::parse(text).ok_or_else(|| Error::Signal { text: text.chars().take(40).collect() })
}

/// Returns whether the container has its own cgroup namespace.
///
/// As in Docker, the default is a private namespace on cgroup v2, even for a privileged container, and the host's
/// namespace on cgroup v1. systemd needs a private namespace on both, or it would look for its cgroups in the wrong
/// place.
pub fn has_private_cgroupns(spec: &ContainerSpec, host: &HostInfo) -> bool {
    match spec.cgroupns {
        CgroupnsMode::Default => host.unified_cgroups || systemd::has_delegated_cgroup(spec),
        CgroupnsMode::Private => true,
        CgroupnsMode::Host => false,
    }
}

fn namespaces(input: &BundleInput<'_>) -> Result<Vec<LinuxNamespace>> {
    let own = |kind| LinuxNamespaceBuilder::default().typ(kind).build();
    let of = |kind, name, peer: Option<NamespaceOwner>| {
        let pid = peer.ok_or(Error::NamespaceOwnerNotRunning)?.process;
        Ok::<_, Error>(LinuxNamespaceBuilder::default().typ(kind).path(format!("/proc/{pid}/ns/{name}")).build()?)
    };
    let mut list = vec![own(LinuxNamespaceType::Mount)?];
    if input.spec.uts == NamespaceMode::Private {
        list.push(own(LinuxNamespaceType::Uts)?);
    }

    match input.spec.pid {
        PidMode::Private => list.push(own(LinuxNamespaceType::Pid)?),
        PidMode::Host => {}
        PidMode::Container(_) => list.push(of(LinuxNamespaceType::Pid, "pid", input.peers.pid)?),
    }

    match input.spec.ipc {
        IpcMode::Private | IpcMode::None | IpcMode::Shareable => list.push(own(LinuxNamespaceType::Ipc)?),
        IpcMode::Host => {}
        IpcMode::Container(_) => list.push(of(LinuxNamespaceType::Ipc, "ipc", input.peers.ipc)?),
    }

    // As in Docker 29.5, so that containers cannot signal each other through locks on a shared namespace file. External
    // runtimes such as runc 1.1 and Sysbox reject this namespace.
    if input.host.time_namespaces && input.spec.runtime.is_none() {
        list.push(own(LinuxNamespaceType::Time)?);
    }

    if has_private_cgroupns(input.spec, input.host) {
        list.push(own(LinuxNamespaceType::Cgroup)?);
    }
    if let Some((path, _)) = input.users {
        list.push(LinuxNamespaceBuilder::default().typ(LinuxNamespaceType::User).path(path).build()?);
    }
    if let Some(path) = input.netns {
        list.push(LinuxNamespaceBuilder::default().typ(LinuxNamespaceType::Network).path(path).build()?);
    }
    Ok(list)
}

fn invalid_spec(key: Setting, value: impl ToString, reason: impl Into<String>) -> Error {
    Error::Spec { key, value: value.to_string(), reason: reason.into() }
}
