//! The error type of this crate.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use model::{IpSubnet, NetworkId};

/// An error in a node's networking.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A socket operation, or a related setup step, failed.
    #[error("cannot {step}: {source}")]
    Socket {
        /// The operation that failed, including its object, such as "open a netlink socket".
        step: &'static str,
        source: io::Error,
    },
    /// The kernel rejected a netlink request.
    #[error("cannot {what}: {source}{detail}")]
    KernelRejected {
        /// A description of the request, such as "create bridge br0".
        what: String,
        /// The errno that the kernel returned.
        source: io::Error,
        /// The kernel's extended ACK message with a leading separator, or an empty string.
        detail: String,
    },
    /// A netlink response, or other data from the kernel, was truncated or malformed.
    #[error("received malformed data for {what}")]
    Malformed {
        /// The object that was requested.
        what: &'static str,
    },
    /// A network namespace could not be created, entered or removed.
    #[error("cannot {step} network namespace {}: {source}", path.display())]
    Netns {
        /// The operation that failed, such as "create" or "enter".
        step: &'static str,
        /// The file that the namespace is bind-mounted on.
        path: PathBuf,
        source: io::Error,
    },
    /// A file could not be read or written.
    #[error("cannot {step} {}: {source}", path.display())]
    File {
        /// The operation that failed, such as "write".
        step: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A required network interface does not exist.
    #[error("network device {name} does not exist")]
    NoDevice { name: String },
    /// The name chosen for a bridge belongs to an interface that Orca did not create.
    #[error(
        "interface {name} already exists and is not managed by Orca: choose a different bridge name, or attach \
         containers to it with `orca network create -d macvlan -o parent={name} NETWORK`"
    )]
    BridgeNameInUse { name: String },
    /// The kernel cannot filter the frames between the ports of a bridge.
    #[error(
        "isolating a container on a bridge (enable_icc=false, or a deployer's container on the default bridge) needs nftables support for bridges (CONFIG_NF_TABLES_BRIDGE), which this kernel lacks: use an overlay network or a kernel with that support"
    )]
    NoBridgeFiltering,
    /// The host already has a route to the same subnet that Orca did not create.
    #[error(
        "the host already has a route to {subnet} through interface {device}, and Orca does not replace routes that it did not create"
    )]
    RouteConflict {
        subnet: IpSubnet,
        /// The interface of the existing route.
        device: String,
    },
    /// An address belongs to an IP family for which its network has no subnet.
    #[error("{what} has address {address}, but its network has no subnet of that address family")]
    FamilyMismatch {
        /// A description of the owner of the address.
        what: String,
        address: IpAddr,
    },
    /// IPv6 is disabled on the host.
    #[error(
        "IPv6 is disabled on this host, but a network with an IPv6 subnet requires it: set net.ipv6.conf.all.disable_ipv6 and net.ipv6.conf.default.disable_ipv6 to 0, or boot without ipv6.disable=1"
    )]
    NoIpv6,
    /// An address is not a usable address of its network's subnet.
    #[error("address {address} of {what} is not a usable address of subnet {subnet}")]
    AddressOutsideSubnet {
        address: IpAddr,
        /// A description of the owner of the address.
        what: String,
        subnet: IpSubnet,
    },
    /// Two items of a plan use the same name, address or range.
    #[error("{what} is claimed by both {first} and {second}")]
    Conflict {
        /// The name, address or range in conflict.
        what: String,
        /// A description of the first owner.
        first: String,
        /// A description of the second owner.
        second: String,
    },
    /// A plan refers to a network that it does not contain.
    #[error("invalid network plan: {what} refers to network {network}, which the plan does not contain")]
    UnknownNetwork {
        /// A description of the item that refers to the network.
        what: String,
        network: NetworkId,
    },
    /// The options of a container's network endpoint are invalid.
    #[error("container {container}: {reason}")]
    Endpoint {
        /// The short container ID.
        container: String,
        reason: String,
    },
    /// An interface name is invalid.
    #[error("invalid interface name {name:?}: expected 1 to 15 letters, digits, '-', '_' or '.'")]
    InterfaceName { name: String },
    /// A load balancer has more backends than its table has slots.
    #[error("{what} has {count} backends; at most {limit} are supported")]
    TooManyBackends {
        /// A description of the load balancer.
        what: String,
        count: usize,
        limit: usize,
    },
    /// A published port forwards to an address outside all networks of the plan.
    #[error("invalid network plan: {what} forwards to {address}, which is not in any network of the plan")]
    BackendOutsideNetworks {
        /// A description of the published port.
        what: String,
        /// The address of the backend.
        address: IpAddr,
    },
    /// The published port is zero.
    #[error("invalid published port 0: the plan must contain the allocated port")]
    PortZero,
    /// netd could not be reached or started.
    #[error("cannot {step} netd at {}: {source}", path.display())]
    NetdUnreachable {
        /// The operation that failed, such as "start" or "connect to".
        step: &'static str,
        /// The path of netd's Unix socket.
        path: PathBuf,
        source: io::Error,
    },
    /// netd uses a different protocol version.
    #[error(
        "netd uses protocol version {theirs}, but this daemon uses version {ours}: restart netd with `orca netd --takeover`"
    )]
    NetdVersion {
        /// The protocol version of the other process.
        theirs: u32,
        /// The protocol version of this process.
        ours: u32,
    },
    /// A netd protocol frame was too long, invalid or unexpected.
    #[error("malformed netd message: {reason}")]
    NetdMessage { reason: String },
    /// A published port is already in use.
    #[error(
        "port {port}/{protocol} on {address} is already in use{owner}; choose another published port or stop the process that uses it"
    )]
    PortInUse {
        port: u16,
        protocol: model::Protocol,
        /// The host address on which the port was to be bound.
        address: IpAddr,
        /// `" by PROGRAM (pid N)"`, or an empty string if the owner is unknown.
        owner: String,
    },
    /// netd has reached its limit of open files and cannot reserve another port.
    #[error(
        "cannot reserve port {port}/{protocol}: `orca netd` has reached its limit of {limit} open files (a port needs up to three): publish fewer ports, or raise LimitNOFILE in the daemon's systemd unit"
    )]
    TooManyPorts {
        port: u16,
        protocol: model::Protocol,
        /// The maximum number of open files.
        limit: u64,
    },
    /// A published port could not be bound, for a reason other than a conflict or the open file limit.
    #[error("cannot reserve port {port}/{protocol} on {address}: {source}")]
    PortBind {
        port: u16,
        protocol: model::Protocol,
        /// The host address on which the port was to be bound.
        address: IpAddr,
        source: io::Error,
    },
    /// The host does not let an ordinary user bind the port.
    #[error("cannot reserve port {port}/{protocol}: {remedy}")]
    PrivilegedPort { port: u16, protocol: model::Protocol, remedy: String },
    /// A feature needs the host's network namespace.
    #[error("a rootless daemon does not support {what}; use a daemon that runs as root")]
    NeedsRoot { what: &'static str },
    /// An nftables transaction does not fit into the largest buffer that the host allows.
    #[error(
        "the nftables rules exceed the host's limit for socket buffers: run `sudo sysctl -w net.core.wmem_max={bytes}`"
    )]
    RulesTooLarge { bytes: usize },
    /// `firewall-cmd` could not change the zone of the node's interfaces.
    #[error("`firewall-cmd {arguments}` failed: {reason}")]
    Firewalld { arguments: String, reason: String },
    /// The host lacks pasta or its device.
    #[error("cannot set up rootless networking: {reason}; {remedy}")]
    PastaRequirement { reason: String, remedy: &'static str },
    /// pasta failed to start.
    #[error(
        "cannot start pasta for rootless networking: {reason}; if `journalctl -k` shows that AppArmor or SELinux denied it, update the package passt or allow pasta to read {}", netns.display()
    )]
    Pasta { reason: String, netns: PathBuf },
    /// This node's WireGuard endpoint could not be set up.
    #[error("cannot {step} the WireGuard mesh: {source}")]
    Mesh {
        /// The operation that failed, such as "open a socket for".
        step: &'static str,
        source: io::Error,
    },
    /// The UDP port of the WireGuard mesh could not be bound.
    #[error(
        "cannot listen on UDP port {port} for the WireGuard mesh ({source}): stop the process that uses the port, or \
         choose another port for the cluster with `orca swarm init --data-path-port PORT`"
    )]
    MeshPort { port: u16, source: io::Error },
    /// A helper thread could not be started, or panicked.
    #[error("cannot run a thread inside network namespace {}", path.display())]
    Thread {
        /// The path of the network namespace.
        path: PathBuf,
    },
}

impl Error {
    /// Returns the errno with which the kernel has rejected a netlink request.
    pub(crate) fn errno(&self) -> Option<i32> {
        if let Self::KernelRejected { source, .. } = self { source.raw_os_error() } else { None }
    }
}
