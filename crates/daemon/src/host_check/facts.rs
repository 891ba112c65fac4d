//! Reads the facts about the host. Creates no file, binds no port, and adds no firewall rule.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use agent::conditions::Disk;
use model::ipam::{AddressSpace, LocalNetworkConfig, UsedSubnet};
use model::{IpSubnet, MESH_PORT, NodeId, Protocol};
use net::nft::{self, ForwardPolicy};
use net::plan::NodeKey;
use rustix::fs::{Dir, FileType, StatVfsMountFlags};
use sys::mountinfo::MountTable;

use super::{DaemonState, Settings};
use crate::node::{CLUSTER_PORT, damage};
use crate::rootless::{self, Problem};

/// The kernel's maximum error of a clock that nothing synchronizes, in microseconds (`NTP_PHASE_LIMIT`).
const UNSYNCHRONIZED_MICROS: libc::c_long = 16_000_000;

/// The reason why a fact is not known.
#[derive(Debug, Clone)]
pub enum Unknown {
    NeedsRoot,
    Failed(String),
}

impl From<io::Error> for Unknown {
    fn from(error: io::Error) -> Self {
        if error.kind() == ErrorKind::PermissionDenied && !is_root() { Self::NeedsRoot } else { failed(error) }
    }
}

pub type Fact<T> = Result<T, Unknown>;

/// Everything that is judged.
pub struct Facts {
    pub kernel: (u32, u32),
    /// The text of the kernel's build configuration.
    pub kernel_config: Fact<String>,
    /// The kernel modules that are loaded or installed.
    pub modules: BTreeSet<String>,
    pub capabilities: BTreeSet<&'static str>,
    /// The number of conntrack entries, and their limit.
    pub conntrack: Option<(u64, u64)>,
    pub unified_cgroups: bool,
    /// How to get missing controllers, if they have to be delegated.
    pub delegation_remedy: Option<&'static str>,
    pub controllers: BTreeSet<String>,
    pub swap_accounting: bool,
    pub file_system: Fact<FileSystem>,
    /// The error with which the daemon would refuse its state files.
    pub damage: Fact<Option<String>>,
    /// What the host lacks for a rootless daemon, if the settings are those of one.
    pub rootless_problems: Vec<Problem>,
    pub is_pasta_outdated: bool,
    /// Whether mounts below `/` stay out of the namespace of a rootless daemon that is already running.
    pub is_root_private: bool,
    pub is_clock_synchronized: Fact<bool>,
    /// The name prefix of the node's interfaces. `None` until a daemon has started for the first time.
    pub device_prefix: Option<String>,
    pub firewall: Fact<ForwardPolicy>,
    /// The numbers of the [`ports`](Self::ports) for which the host's input chains have a rule.
    pub ports_with_rule: BTreeSet<u16>,
    pub ports: Vec<Port>,
    pub subnets: Fact<Subnets>,
}

/// The file system that holds, or will hold, the data directory.
pub struct FileSystem {
    /// The type, as in statfs(2).
    pub magic: u32,
    pub is_directory: bool,
    pub is_read_only: bool,
    /// Whether a directory entry without a file type was seen.
    pub lacks_entry_types: bool,
    pub disk: Disk,
}

/// What Orca needs a port for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PortUse {
    Proxy,
    Cluster,
    Mesh,
}

/// A port that Orca may need, with the owner of each socket that listens on it.
pub struct Port {
    pub usage: PortUse,
    pub protocol: Protocol,
    pub number: u16,
    pub owners: Vec<Owner>,
    /// The cause and the remedy, if the daemon may not bind the port.
    pub denial: Option<String>,
}

/// The owner of a socket.
#[derive(Debug, PartialEq, Eq)]
pub enum Owner {
    Orca,
    /// Another program, with its description.
    Other(String),
    /// Only root can see whether this is Orca.
    Hidden,
}

/// The subnets that are in use, and those that a new network can get.
pub struct Subnets {
    /// The subnets of the interfaces that are not Orca's.
    pub host: Vec<(IpSubnet, String)>,
    pub space: AddressSpace,
}

/// Reads all facts.
pub fn gather(settings: &Settings) -> Facts {
    let host = agent::executor::host::host(&BTreeMap::new());
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let installed =
        installed_modules(&fs::read_to_string(format!("/lib/modules/{release}/modules.dep")).unwrap_or_default());
    let loaded: BTreeSet<String> = entries("/sys/module").filter_map(|it| it.file_name().into_string().ok()).collect();
    let is_nftables_unloaded = installed.contains("nf_tables") && !loaded.contains("nf_tables");

    let stored_id = node_id(settings);
    // Before the first start, nothing on the host is Orca's, so any ID will do.
    let id = stored_id.clone().map(|id| id.unwrap_or_else(|| NodeId::from_random(0)));

    let ports = ports(settings, &stored_id);
    let firewall = id.clone().and_then(|id| firewall(&NodeKey::from_node_id(id), is_nftables_unloaded));
    let denies_input = firewall.as_ref().is_ok_and(|policy| !policy.default_deny_input.is_empty());
    let input_rules = match &id {
        Ok(id) if denies_input => nft::input_rules(&NodeKey::from_node_id(*id)).unwrap_or_default(),
        _ => Default::default(),
    };

    let (cgroup_access, controllers) = agent::cgroups_of_new_daemon();
    Facts {
        kernel: host.kernel,
        kernel_config: kernel_config(&release),
        modules: &installed | &loaded,
        capabilities: host.capabilities,
        conntrack: nft::conntrack_usage(),
        unified_cgroups: host.unified_cgroups,
        delegation_remedy: cgroup_access.remedy(host.unified_cgroups),
        controllers,
        swap_accounting: host.swap_accounting,
        file_system: file_system(&settings.data_dir).map_err(Unknown::from),
        damage: find_damage(settings, &stored_id),
        rootless_problems: rootless_problems(settings),
        is_pasta_outdated: settings.rootless.is_some() && net::netd::is_pasta_outdated(),
        is_root_private: is_root_private(&MountTable::read().unwrap_or_default()),
        is_clock_synchronized: is_clock_synchronized(),
        firewall,
        ports_with_rule: ports.iter().map(|port| port.number).filter(|number| input_rules.name_port(*number)).collect(),
        ports,
        subnets: id.and_then(|id| subnets(settings, id)),
        device_prefix: stored_id.ok().flatten().map(|id| NodeKey::from_node_id(id).device_prefix()),
    }
}

/// Returns whether the topmost mount on `/` has no peer group.
pub(super) fn is_root_private(table: &MountTable) -> bool {
    table.mounts().rfind(|mount| mount.point() == Path::new("/")).is_some_and(|root| !root.is_shared)
}

fn rootless_problems(settings: &Settings) -> Vec<Problem> {
    let Some(user) = settings.rootless else { return Vec::new() };
    let network = net::netd::missing_for_pasta().into_iter();
    let network = network.map(|it| Problem { reason: it.reason, remedy: it.remedy.into() });
    rootless::check(user, &settings.data_dir).err().into_iter().chain(network).collect()
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn failed(error: impl ToString) -> Unknown {
    Unknown::Failed(error.to_string())
}

fn entries(dir: impl AsRef<Path>) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

/// Returns the ID from which the names of Orca's interfaces and rules are derived.
fn node_id(settings: &Settings) -> Fact<Option<NodeId>> {
    match settings.daemon {
        DaemonState::Running(id) => Ok(Some(id)),
        DaemonState::Denied => Err(Unknown::NeedsRoot),
        DaemonState::Stopped | DaemonState::Failing(_) => {
            agent::identity::read_id(&settings.data_dir).map_err(|error| match error {
                agent::Error::Io { source, .. } => source.into(),
                error => failed(error),
            })
        }
    }
}

fn find_damage(settings: &Settings, id: &Fact<Option<NodeId>>) -> Fact<Option<String>> {
    match id {
        // A running daemon has passed this check, and may be replacing the files right now.
        _ if matches!(settings.daemon, DaemonState::Running(_)) => Ok(None),
        Ok(_) => Ok(damage::check(&settings.data_dir).err().map(|error| error.to_string())),
        Err(Unknown::Failed(reason)) => Ok(Some(format!("cannot load the node's identity: {reason}"))),
        Err(Unknown::NeedsRoot) => Err(Unknown::NeedsRoot),
    }
}

fn kernel_config(release: &str) -> Fact<String> {
    let text = File::open("/proc/config.gz")
        .and_then(|file| io::read_to_string(flate2::read::GzDecoder::new(file)))
        .or_else(|_| fs::read_to_string(format!("/lib/modules/{release}/config")))
        .or_else(|_| fs::read_to_string(format!("/boot/config-{release}")));

    text.map_err(|error| match error.kind() {
        ErrorKind::NotFound => failed(format!("neither /proc/config.gz nor /boot/config-{release} exists")),
        _ => error.into(),
    })
}

/// Parses the names of the modules in modules.dep(5).
pub fn installed_modules(text: &str) -> BTreeSet<String> {
    let name = |line: &str| Some(line.split_once(".ko")?.0.rsplit('/').next()?.replace('-', "_"));
    text.lines().filter_map(name).collect()
}

/// Inspects the data directory or, if it does not exist, its nearest ancestor that does.
pub fn file_system(data_dir: &Path) -> io::Result<FileSystem> {
    let is_missing = |path: &Path| {
        fs::metadata(path).is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
    };
    let path = data_dir.ancestors().find(|path| !is_missing(path)).unwrap_or(data_dir);
    // The trailing dot makes the call fail on a FIFO instead of blocking.
    let listing = File::open(path.join(".")).ok().and_then(|dir| Dir::read_from(dir).ok());
    let mut first_entries = listing.into_iter().flatten().take(16).flatten();

    Ok(FileSystem {
        magic: rustix::fs::statfs(path)?.f_type as u32,
        is_directory: path.is_dir(),
        is_read_only: rustix::fs::statvfs(path)?.f_flag.contains(StatVfsMountFlags::RDONLY),
        lacks_entry_types: first_entries.any(|entry| entry.file_type() == FileType::Unknown),
        disk: agent::conditions::capacity(path).unwrap_or_default(),
    })
}

/// Decides as `timedatectl` does. `STA_UNSYNC` is unreliable, because chrony without `rtcsync` leaves it set.
fn is_clock_synchronized() -> Fact<bool> {
    // SAFETY: `timex` contains only integers, for which zero is valid.
    let mut state: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid during the call. With `modes` set to 0, the call does not change the clock.
    let result = unsafe { libc::adjtimex(&raw mut state) };
    if result < 0 {
        return Err(io::Error::last_os_error().into());
    }
    Ok(state.maxerror < UNSYNCHRONIZED_MICROS)
}

fn firewall(key: &NodeKey, is_nftables_unloaded: bool) -> Fact<ForwardPolicy> {
    if !is_root() {
        return Err(Unknown::NeedsRoot);
    }
    // A query would load the module, only to find no rules.
    if is_nftables_unloaded {
        return Ok(nft::inspect_legacy_firewall(key));
    }
    nft::inspect_firewall(key).map_err(failed)
}

fn ports(settings: &Settings, id: &Fact<Option<NodeId>>) -> Vec<Port> {
    let mut wanted: Vec<_> = settings.proxy_ports.iter().map(|port| (PortUse::Proxy, Protocol::Tcp, *port)).collect();
    if !settings.is_in_cluster && settings.rootless.is_none() {
        wanted.extend([(PortUse::Cluster, Protocol::Tcp, CLUSTER_PORT), (PortUse::Mesh, Protocol::Udp, MESH_PORT)]);
    }

    let has_mesh = |id: NodeId| net::netlink::has_device(&NodeKey::from_node_id(id).mesh_device()).unwrap_or(false);
    let without_process = |usage: PortUse| match id {
        // The socket of kernel WireGuard belongs to no process.
        Ok(Some(id)) if usage == PortUse::Mesh && has_mesh(*id) => Owner::Orca,
        Ok(Some(_)) | Err(_) if !is_root() => Owner::Hidden,
        _ => Owner::Other("another program".into()),
    };

    let sockets = net::netlink::listening_sockets();
    let port = |(usage, protocol, number): (PortUse, Protocol, u16)| {
        let listening = sockets.iter().filter(|(other, address, _)| *other == protocol && address.port() == number);
        let owners = listening.map(|(_, _, inode)| socket_owner(*inode).unwrap_or_else(|| without_process(usage)));
        let refusal = io::Error::from_raw_os_error(libc::EACCES);
        let denial = settings.rootless.and_then(|_| net::netd::privileged_port_remedy(number, &refusal));
        Port { usage, protocol, number, owners: owners.collect(), denial }
    };
    wanted.into_iter().map(port).collect()
}

/// Finds a process that has a socket open, among those that this user may inspect.
fn socket_owner(inode: u64) -> Option<Owner> {
    let target = format!("socket:[{inode}]");
    let is_socket = |fd: fs::DirEntry| fs::read_link(fd.path()).is_ok_and(|link| link == Path::new(&target));
    let mut pids = entries("/proc").filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let pid = pids.find(|pid| entries(format!("/proc/{pid}/fd")).any(is_socket))?;

    let command_line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(process_owner(pid, &String::from_utf8_lossy(&command_line)))
}

/// Identifies a process by its command line. Its executable would not do, because Orca's helpers outlive upgrades.
pub fn process_owner(pid: u32, command_line: &str) -> Owner {
    let program = command_line.split(['\0', ':']).next().unwrap_or_default();
    let name = program.rsplit('/').next().unwrap_or_default();
    if name == "orca" || name.starts_with("orca-") { Owner::Orca } else { Owner::Other(format!("{name} (PID {pid})")) }
}

fn subnets(settings: &Settings, id: NodeId) -> Fact<Subnets> {
    let host = net::netlink::host_subnets(&NodeKey::from_node_id(id)).map_err(failed)?;
    let config = LocalNetworkConfig { pools: settings.pools.clone(), ..LocalNetworkConfig::default() };
    let taken = settings.networks.iter().cloned().map(|(owner, subnet)| UsedSubnet { owner, subnet });
    let space = agent::network::address_space(&config, id, taken.collect(), &host);
    Ok(Subnets { host, space })
}
