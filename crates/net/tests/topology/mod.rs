//! A test topology of private network namespaces: a host, an outside machine, and containers that the code under test
//! attaches.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use model::{ContainerId, NetworkId, NodeId, Protocol};
use net::netlink::netns;
use net::plan::{AttachmentPlan, Family, NetworkPlan, NodeKey, NodePlan, PortPlan, SubnetPlan, VipPlan};
use testkit::{netns_command, stdout_of};

/// The addresses of the host and of the outside machine on the link between them.
pub const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
pub const HOST6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
pub const OUTSIDE6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 2);

/// A server that replies to every TCP connection and UDP datagram with `NAME CLIENT-ADDRESS`.
const SERVER: &str = r#"
import socket, sys, threading
name, ip, port = sys.argv[1], sys.argv[2], int(sys.argv[3])
family = socket.AF_INET6 if ':' in ip else socket.AF_INET
u = socket.socket(family, socket.SOCK_DGRAM); u.bind((ip, port))
t = socket.socket(family); t.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1); t.bind((ip, port)); t.listen(64)
def udp():
    while True:
        _, peer = u.recvfrom(100); u.sendto(f'{name} {peer[0]}'.encode(), peer)
threading.Thread(target=udp, daemon=True).start()
print('ready', flush=True)
while True:
    c, peer = t.accept(); c.sendall(f'{name} {peer[0]}'.encode()); c.close()
"#;

/// Sends one TCP or UDP request and returns the server's response.
fn send_request(kind: &str, to: SocketAddr) -> std::io::Result<String> {
    const TIMEOUT: Duration = Duration::from_millis(1500);
    let mut response = [0; 100];
    let length = if kind == "tcp" {
        let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
        // The kernel completes the handshake, but the response has to wait until the server is scheduled.
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.read(&mut response)?
    } else {
        let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.connect(to)?;
        socket.send(b"x")?;
        socket.recv(&mut response)?
    };
    Ok(String::from_utf8_lossy(&response[..length]).into_owned())
}

/// Returns the name of the Python exception for `error`, which is what the test scripts print.
fn error_name(error: &std::io::Error) -> String {
    let name = match error.kind() {
        ErrorKind::ConnectionRefused => "ConnectionRefusedError",
        ErrorKind::ConnectionReset => "ConnectionResetError",
        ErrorKind::PermissionDenied => "PermissionError",
        ErrorKind::TimedOut | ErrorKind::WouldBlock => "TimeoutError",
        _ => "OSError",
    };
    name.into()
}

pub struct Topology {
    dir: tempfile::TempDir,
    children: Mutex<Vec<Child>>,
    names: Vec<PathBuf>,
}

impl Topology {
    pub fn new() -> Self {
        let dir = tempfile::Builder::new().prefix(&format!("orca-t{}-", std::process::id())).tempdir().unwrap();
        let mut this = Self { dir, children: Mutex::default(), names: Vec::new() };
        for name in ["host", "outside"] {
            this.namespace(name);
        }

        this.ip("host", "link add uplink0 type veth peer name eth0 netns /proc/self/fd/0");
        for (name, device, address) in [("host", "uplink0", HOST), ("outside", "eth0", OUTSIDE)] {
            this.ip(name, &format!("addr add {address}/24 dev {device}"));
            this.ip(name, &format!("link set {device} up"));
        }

        // Linux sends each peer only one ICMP error per second (icmp(7)), but the tests trigger rejections faster.
        let sysctl = this.run("host", "sh", &["-c", "echo 0 > /proc/sys/net/ipv4/icmp_ratelimit"]);
        assert!(sysctl.status.success(), "{}", String::from_utf8_lossy(&sysctl.stderr));
        this
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn run_dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn namespace(&mut self, name: &str) -> PathBuf {
        let path = self.path(name);
        netns::create(&path).unwrap();
        self.names.push(path.clone());
        path
    }

    /// Returns a command that runs `program` in the namespace `name`.
    pub fn command(&self, name: &str, program: &str) -> Command {
        netns_command(&self.path(name), program)
    }

    /// Runs `ip` in the namespace `name`. Panics if the command fails.
    pub fn ip(&self, name: &str, arguments: &str) {
        // Pass the peer's namespace as standard input, so that ip(8) does not need a name for it.
        let outside = std::fs::File::open(self.path("outside")).unwrap();
        let output = self.command(name, "ip").args(arguments.split_whitespace()).stdin(outside).output().unwrap();
        assert!(output.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Adds an address to a device that is up, and waits until it receives packets. Even with `nodad`, the kernel adds
    /// the local route of an IPv6 address later, from a work queue.
    pub fn add_address(&self, name: &str, device: &str, address: &str) {
        self.ip(name, &format!("addr add {address} dev {device} nodad"));

        let ip = address.split('/').next().unwrap();
        let route = format!("local {ip} dev {device} ");
        for _ in 0..3000 {
            if self.sh(name, "ip route show table all").contains(&route) {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("{name} has no local route for {address}");
    }

    pub fn run(&self, name: &str, program: &str, arguments: &[&str]) -> Output {
        self.command(name, program).args(arguments).output().unwrap()
    }

    /// Runs a shell script that must succeed, and returns its output.
    pub fn sh(&self, name: &str, script: &str) -> String {
        stdout_of(self.command(name, "sh").args(["-ec", script]))
    }

    /// Reads and resets the host's nftables counter `name` of table `inet probe`, in packets.
    pub fn take_counter(&self, name: &str) -> u64 {
        let listed = self.sh("host", &format!("nft reset counter inet probe {name}"));
        listed.split_whitespace().skip_while(|nft_family| *nft_family != "packets").nth(1).unwrap().parse().unwrap()
    }

    /// Runs `work` in a namespace.
    pub fn within<T: Send>(&self, name: &str, work: impl FnOnce() -> T + Send) -> T {
        netns::within(&self.path(name), || Ok(work())).unwrap()
    }

    /// Binds a UDP socket in a namespace, for [`next_datagram`].
    pub fn listen(&self, name: &str, address: &str) -> UdpSocket {
        let socket = self.within(name, || UdpSocket::bind(address).unwrap());
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        socket
    }

    /// Sends one datagram from the address `source` in the namespace `name`.
    pub fn send(&self, name: &str, source: &str, to: &str, payload: &[u8]) {
        let source = SocketAddr::new(source.parse().unwrap(), 0);
        let to = to.parse::<SocketAddr>().unwrap();
        self.within(name, || UdpSocket::bind(source).unwrap().send_to(payload, to).unwrap());
    }

    /// Runs `work` in the host's namespace.
    pub fn on_host<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.within("host", work)
    }

    /// Starts [`SERVER`] in the namespace `name`, and returns its index for [`Self::kill`].
    pub fn serve(&self, name: &str, address: impl Into<IpAddr>, port: u16) -> usize {
        let address = address.into();
        self.spawn(name, SERVER, &[name, &address.to_string(), &port.to_string()])
    }

    /// Starts a Python program, waits until it prints `ready`, and returns its index. The program is killed when the
    /// topology is dropped.
    pub fn spawn(&self, name: &str, program: &str, arguments: &[&str]) -> usize {
        let mut command = self.command(name, "python3");
        command.args(["-c", program]).args(arguments);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut ready = [0; 5];
        child.stdout.as_mut().unwrap().read_exact(&mut ready).unwrap();
        let mut children = self.children.lock().unwrap();
        children.push(child);
        children.len() - 1
    }

    pub fn kill(&self, index: usize) {
        let child = &mut self.children.lock().unwrap()[index];
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Sends one request from namespace `from`. Returns the response, or the name of the error.
    pub fn request(&self, from: &str, kind: &str, to: impl Into<IpAddr>, port: u16) -> String {
        self.request_many(from, kind, to, port, 1).pop().unwrap()
    }

    pub fn request_many(&self, from: &str, kind: &str, to: impl Into<IpAddr>, port: u16, count: usize) -> Vec<String> {
        let to = SocketAddr::new(to.into(), port);
        let response = |_| send_request(kind, to).unwrap_or_else(|error| error_name(&error));
        netns::within(&self.path(from), || Ok((0..count).map(response).collect())).unwrap()
    }

    /// Sends all `(FROM, KIND, TO, PORT)` requests concurrently, so that their timeouts overlap.
    pub fn request_all<const N: usize>(&self, requests: [(&str, &str, IpAddr, u16); N]) -> [String; N] {
        std::thread::scope(|scope| {
            let threads =
                requests.map(|(from, kind, to, port)| scope.spawn(move || self.request(from, kind, to, port)));
            threads.map(|thread| thread.join().unwrap())
        })
    }
}

impl Drop for Topology {
    fn drop(&mut self) {
        for child in self.children.get_mut().unwrap() {
            let _ = child.kill();
            let _ = child.wait();
        }
        for name in &self.names {
            let _ = netns::remove(name);
        }
    }
}

/// Waits for a datagram and returns it as text.
pub fn next_datagram(socket: &UdpSocket) -> String {
    let mut buffer = [0; 200];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

pub fn key() -> NodeKey {
    NodeKey::from_node_id(NodeId::from_random(7))
}

pub fn container(c: u8) -> ContainerId {
    ContainerId::from_random([c; 32])
}

pub fn network(n: u8, internal: bool) -> NetworkPlan {
    NetworkPlan {
        id: NetworkId::from_random(n.into()),
        name: format!("net{n}"),
        subnets: vec![SubnetPlan::new(format!("10.{n}.0.0/24").parse().unwrap(), Ipv4Addr::new(10, n, 0, 1).into())],
        internal,
        mtu: None,
        link: model::NetworkDriver::Routed,
        isolate_containers: false,
        disable_masquerade: false,
    }
}

pub fn attachment(path: &Path, c: u8, n: u8, interface: &str) -> AttachmentPlan {
    AttachmentPlan {
        container: container(c),
        netns: path.into(),
        network: NetworkId::from_random(n.into()),
        interface: interface.into(),
        addresses: vec![Ipv4Addr::new(10, n, 0, c).into()],
        mac: Some([2, 0x42, 10, n, 0, c]),
        link_local: Vec::new(),
        sysctls: BTreeMap::new(),
        default_route_families: if interface == "eth0" { Family::ALL.to_vec() } else { Vec::new() },
        host_access: net::plan::HostAccess::default(),
        hairpin: c == 5,
        is_confined: false,
    }
}

/// Returns a published port. Each backend is the last octet of a container's address on network 1, and a target port.
pub fn port(protocol: Protocol, published: u16, backends: &[(u8, u16)]) -> PortPlan {
    let backends = backends.iter().map(|&(c, port)| SocketAddr::new(Ipv4Addr::new(10, 1, 0, c).into(), port)).collect();
    PortPlan { protocol, published, host_ip: None, backends, snat: false, affinity: false }
}

pub fn vip(backends: &[u8]) -> VipPlan {
    VipPlan {
        ports: Vec::new(),
        network: NetworkId::from_random(1),
        address: Ipv4Addr::new(10, 1, 0, 2).into(),
        backends: backends.iter().map(|&c| Ipv4Addr::new(10, 1, 0, c).into()).collect(),
        affinity: false,
    }
}

/// Returns the base plan with IPv6 on networks 1 to 3 (`fd00:N::/64`), and enables IPv6 on the host and the outside
/// machine.
///
/// Also adds the IPv6-only network 4 with container e (`fd00:4::9`), and the IPv4-only container f (10.2.0.10) on
/// network 2.
pub fn dual_stack_plan(topology: &mut Topology) -> NodePlan {
    for (name, device, address) in [("host", "uplink0", HOST6), ("outside", "eth0", OUTSIDE6)] {
        let enable_ipv6 = format!(
            "echo 0 > /proc/sys/net/ipv6/conf/{device}/disable_ipv6; echo 0 > /proc/sys/net/ipv6/icmp/ratelimit"
        );
        assert!(topology.run(name, "sh", &["-c", &enable_ipv6]).status.success());
        topology.add_address(name, device, &format!("{address}/64"));
    }

    let mut plan = plan(topology);
    let subnet_v6 =
        |n: u8| SubnetPlan::new(format!("fd00:{n}::/64").parse().unwrap(), format!("fd00:{n}::1").parse().unwrap());
    for (network, n) in plan.networks.iter_mut().zip(1..) {
        network.subnets.push(subnet_v6(n));
    }

    for attachment in &mut plan.attachments {
        if let IpAddr::V4(v4) = attachment.addresses[0] {
            let [_, n, _, c] = v4.octets();
            attachment.addresses.push(format!("fd00:{n}::{c}").parse().unwrap());
        }
    }

    plan.networks.push(NetworkPlan { subnets: vec![subnet_v6(4)], ..network(4, false) });
    let [e, f] = ["e", "f"].map(|name| topology.namespace(name));
    let addresses = vec!["fd00:4::9".parse().unwrap()];
    plan.attachments.push(AttachmentPlan { addresses, ..attachment(&e, 9, 4, "eth0") });
    plan.attachments.push(attachment(&f, 10, 2, "eth0"));
    plan
}

/// Returns the base plan, with networks 1 and 2 and the internal network 3.
///
/// Containers a (5) and b (6) are on network 1, c (7) is on network 2, and b and d (8) are on network 3. The number in
/// parentheses is the last octet of the container's address.
pub fn plan(topology: &mut Topology) -> NodePlan {
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| topology.namespace(name));
    NodePlan {
        node_key: key(),
        networks: vec![network(1, false), network(2, false), network(3, true)],
        attachments: vec![
            attachment(&a, 5, 1, "eth0"),
            attachment(&b, 6, 1, "eth0"),
            attachment(&b, 6, 3, "eth1"),
            attachment(&c, 7, 2, "eth0"),
            attachment(&d, 8, 3, "eth0"),
        ],
        vips: vec![vip(&[5, 6])],
        ports: vec![
            port(Protocol::Tcp, 8080, &[(5, 80), (6, 80)]),
            port(Protocol::Udp, 8080, &[(5, 80), (6, 80)]),
            port(Protocol::Tcp, 8081, &[(5, 80)]),
            port(Protocol::Tcp, 8443, &[]),
        ],
        mesh: None,
        firewall: model::Firewall::default(),
        proxy: None,
        daemon_ports: Default::default(),
        host_has_input_rules: false,
        host_behind_uplink: None,
        running: Default::default(),
        draining: Default::default(),
        orphaned_addresses: Default::default(),
        hidden: Vec::new(),
    }
}

/// Returns the `nft list table` output for the node's table of one family, with whitespace normalized.
pub fn list_table(topology: &Topology, nft_family: &str) -> String {
    let output = topology.run("host", "nft", &["list", "table", nft_family, &key().table()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
}

pub fn apply(topology: &Topology, network: &net::Network, plan: &NodePlan) -> net::Report {
    let report = topology.on_host(|| network.apply(plan).unwrap());
    assert!(report.failures.is_empty(), "{:?}", report.failures);
    report
}

pub fn ip(text: &str) -> Ipv4Addr {
    text.parse().unwrap()
}
