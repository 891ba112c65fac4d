//! Tests that the mesh interoperates with a standard WireGuard peer: wireguard-go, configured with wg(8).

use std::collections::BTreeSet;
use std::process::{Child, Command};

use model::{MeshKey, NodeId};
use net::mesh::{RoamedEndpoints, UserspaceTunnel};
use net::peers::{ConntrackZone, Mesh, Peer};
use testkit::Wait;

use crate::topology::{OUTSIDE, Topology, key};

const WAIT: Wait = Wait::every_millis(50).for_secs(30);

const PORT: u16 = 2378;

/// The wireguard-go process, which runs in the outside machine's namespace.
struct WireguardGo(Child);

impl Drop for WireguardGo {
    fn drop(&mut self) {
        // On SIGTERM, wireguard-go removes its interface and socket.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

/// Sends or receives a TCP stream. The receiver prints whether the data arrived intact.
const STREAM: &str = r#"
import hashlib, socket, sys
if sys.argv[1] == 'send':
    s = socket.socket(); s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1); s.bind((sys.argv[2], 5000)); s.listen()
    print('ready', flush=True)
    c, _ = s.accept(); c.sendall(bytes(range(251)) * 20000); c.close()
else:
    s = socket.create_connection((sys.argv[2], 5000), 10); got = bytearray()
    while part := s.recv(1 << 20): got += part
    print(bytes(got) == bytes(range(251)) * 20000)
"#;

/// Captures the first WireGuard handshake initiation, handshake response and data message to a file.
const CAPTURE: &str = r#"
import os, socket, sys
s = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(3)); s.bind(('eth0', 0)); print('ready', flush=True)
seen = {}
while not {1, 2, 4} <= seen.keys():
    p = s.recv(70000)
    if p[0] == 0x45 and p[9] == 17 and b'\x09\x4a' in (p[20:22], p[22:24]): seen.setdefault(p[28], p[28:])
with open(sys.argv[1] + '~', 'w') as f: f.write(' '.join(message.hex() for message in seen.values()))
os.rename(sys.argv[1] + '~', sys.argv[1])
"#;

/// Sends invalid WireGuard traffic: first random datagrams, some with a valid message type, then mutated copies of
/// captured messages. The argument is `FILE,SEED,COUNT`.
const NOISE: &str = r#"
import os, random, socket, sys, time
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.connect(('192.0.2.1', 2378))
for kind in range(6):
    for length in (*range(0, 200, 7), 148, 92, 64, 32, 1400, 9000):
        s.send((bytes([kind, 0, 0, 0]) + os.urandom(length))[:length])
genuine, seed, count = sys.argv[1].split(',')
r, genuine = random.Random(int(seed)), [bytes.fromhex(text) for text in open(genuine).read().split()]
for n in range(int(count)):
    m = bytearray(r.choice(genuine))
    for _ in range(r.randrange(4)):
        at, change = r.randrange(len(m) + 1), r.randrange(5)
        if change == 0: m[at:at + 1] = bytes([r.randrange(256)])
        elif change == 1: del m[at:]
        elif change == 2: m[at:at] = r.randbytes(r.randrange(40))
        elif change == 3: m[at:at + 8] = r.choice([b'\0', b'\xff']) * 8
        else: m[:1] = bytes([r.randrange(6)])
    s.send(m)
    # The target of the flood reads nothing.
    if n % 50 == 0: time.sleep(0.001)
"#;

/// Sends the given number of large datagrams to a port on which nothing listens.
const FLOOD: &str = r#"
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for _ in range(int(sys.argv[2])): s.sendto(bytes(1300), (sys.argv[1], 9))
"#;

/// Checks that rekeying loses no packets, with ten pings per second for `ORCA_PING_SECONDS` (`make partition`). The
/// initiator of a session rekeys after two minutes.
fn check_rekeying_loses_no_packets(t: &Topology, device: &str) {
    let seconds: u32 = std::env::var("ORCA_PING_SECONDS").map_or(0, |text| text.parse().unwrap());
    let handshake = || -> u64 {
        let shown = String::from_utf8(t.run("outside", "wg", &["show", device, "latest-handshakes"]).stdout).unwrap();
        shown.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let before = handshake();
    let count = 10 * seconds + 2;

    // With a deadline, ping keeps sending while it waits for late replies. So check each reply by its sequence number.
    let times = count.to_string();
    let deadline = (2 * seconds + 10).to_string();
    let output = t.run("host", "ping", &["-n", "-i", "0.1", "-c", &times, "-w", &deadline, "10.5.0.2"]).stdout;
    let output = String::from_utf8(output).unwrap();
    let lost: Vec<u32> = (1..=count).filter(|number| !output.contains(&format!("icmp_seq={number} ttl="))).collect();
    assert!(lost.is_empty(), "no reply to these of {count} pings: {lost:?}");
    assert!(seconds <= 130 || handshake() > before, "no rekey within {seconds} s");
}

/// Throttles the uplink until the tunnel's socket blocks, and checks that the tunnel still receives.
fn check_receives_while_send_is_blocked(t: &Topology, device: &str) {
    let tc = |args: &str| assert!(t.run("host", "tc", &args.split(' ').collect::<Vec<_>>()).status.success());
    let flood = |from, to, count| assert!(t.run(from, "python3", &["-c", FLOOD, to, count]).status.success());
    let count = |direction: &str| {
        let output = t.run("host", "ip", &["-s", "-j", "link", "show", device]).stdout;
        serde_json::from_slice::<serde_json::Value>(&output).unwrap()[0]["stats64"][direction]["packets"]
            .as_u64()
            .unwrap()
    };

    tc("qdisc add dev uplink0 root tbf rate 8kbit burst 128k limit 64m");
    WAIT.until("the tunnel stops reading from its device", || {
        let before = count("tx");
        flood("host", "10.5.0.2", "5000");
        count("tx") == before
    });

    let before = count("rx");
    WAIT.until("the tunnel still receives packets", || {
        flood("outside", "10.5.0.1", "1");
        count("rx") > before
    });
    tc("qdisc delete dev uplink0 root");
}

#[test]
fn mesh_interoperates_with_wireguard_go() {
    let t = Topology::new();
    let shell = |name: &str, script: &str| {
        let output = t.run(name, "sh", &["-c", script]);
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let python = |script: &str, text: &str| {
        let output = t.run("outside", "python3", &["-c", script, text]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let device = format!("wgt{}", std::process::id());
    let mut command = t.command("outside", "wireguard-go");
    let _standard = WireguardGo(command.args(["-f", &device]).env("WG_PROCESS_FOREGROUND", "1").spawn().unwrap());
    WAIT.until("wireguard-go starts", || t.run("outside", "wg", &["show", &device]).status.success());
    let private = t.path("private");
    let private = private.display();
    let theirs = shell("outside", &format!("umask 077; wg genkey > {private}; wg pubkey < {private}"));
    let theirs: MeshKey =
        python("import base64, sys; print(base64.b64decode(sys.argv[1]).hex())", &theirs).parse().unwrap();

    let prefixes = |address: &str| BTreeSet::from([address.parse().unwrap()]);
    let peer = Peer {
        node: NodeId::from_random(2),
        key: theirs,
        endpoint: (OUTSIDE, PORT).into(),
        prefixes: prefixes("10.5.0.2/32"),
        zone: ConntrackZone::NONE,
    };
    let mesh = Mesh { device: key().mesh_device(), port: PORT, mtu: 1420, peers: vec![peer], ingress: None };

    // On a kernel with WireGuard, `ensure_mesh` would choose that.
    t.ip("host", &format!("tuntap add dev {} mode tun multi_queue vnet_hdr", mesh.device));
    let open = || {
        t.on_host(|| {
            net::netlink::ensure_mesh(&mesh.device, mesh.mtu).unwrap();
            UserspaceTunnel::open(&mesh, Some([7; 32]), &RoamedEndpoints::new()).unwrap()
        })
    };
    let tunnel = open();
    let to_base64 = "import base64, sys; print(base64.b64encode(bytes.fromhex(sys.argv[1])).decode())";
    let own = python(to_base64, &tunnel.key().to_string());
    shell("host", &format!("ip addr add 10.5.0.1/24 dev {}", mesh.device));
    let configure = format!(
        "wg set {device} listen-port {PORT} private-key {private} peer {own} allowed-ips 10.5.0.1/32 endpoint 192.0.2.1:{PORT} && \
         ip addr add 10.5.0.2/24 dev {device} && ip link set {device} mtu 1420 up"
    );
    shell("outside", &configure);
    let ping = |name: &str, to: &str| t.run(name, "busybox", &["ping", "-c", "1", "-W", "1", to]).status.success();

    let messages = t.path("messages");
    t.spawn("outside", CAPTURE, &[messages.to_str().unwrap()]);
    // wireguard-go initiates the handshake.
    WAIT.until("the peer initiates a session", || ping("outside", "10.5.0.1"));
    for (sender, address, receiver) in [("host", "10.5.0.1", "outside"), ("outside", "10.5.0.2", "host")] {
        t.spawn(sender, STREAM, &["send", address]);
        let received = t.run(receiver, "python3", &["-c", STREAM, "receive", address]);
        assert_eq!(String::from_utf8_lossy(&received.stdout).trim(), "True", "from {sender}");
    }
    check_rekeying_loses_no_packets(&t, &device);
    // Packets from a source outside the peer's allowed IPs are dropped. A reply would have no route anyway, so check
    // the interface's RX counters.
    shell("outside", &format!("ip addr add 10.5.0.9/32 dev {device}"));
    let rx_counters = || shell("host", &format!("ip -s -o link show {} | sed 's/.*RX:/RX:/; s/TX:.*//'", mesh.device));
    let before = rx_counters();
    let spoofed = shell("outside", "busybox ping -c 1 -W 1 -I 10.5.0.9 10.5.0.1 || true");
    assert!(spoofed.contains("1 packets transmitted"), "{spoofed}");
    assert_eq!(rx_counters(), before, "packets from outside the peer's allowed IPs must be dropped");
    assert!(ping("outside", "10.5.0.1"));
    assert_ne!(rx_counters(), before, "packets from the peer's own address must be counted");
    // Invalid datagrams must not be delivered or disturb the session. `make mutate` runs more rounds.
    WAIT.until("each message type is captured", || messages.exists());
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u32>().ok()).unwrap_or(1);
    let seed = number("SEED");
    let rounds = number("FUZZ_ROUNDS");
    eprintln!("SEED={seed} FUZZ_ROUNDS={rounds}");
    let before = rx_counters();
    python(NOISE, &format!("{},{seed},{}", messages.display(), 10_000 * rounds));
    assert_eq!(rx_counters(), before);
    for (from, to) in [("host", "10.5.0.2"), ("outside", "10.5.0.1")] {
        assert!(ping(from, to) || ping(from, to), "from {from}");
    }
    // The peer roams to another port, and the tunnel follows the source of its packets.
    shell("outside", &format!("wg set {device} listen-port {}", PORT + 1));
    WAIT.until("the peer's packets arrive from its new port", || ping("outside", "10.5.0.1"));
    assert!(ping("host", "10.5.0.2"), "packets must go to the peer's new port");
    shell("outside", &format!("wg set {device} listen-port {PORT}"));
    // Orca's side initiates the handshake, like a restarted netd that has only the key.
    drop(tunnel);
    let _tunnel = open();
    WAIT.until("the tunnel initiates a session", || ping("host", "10.5.0.2"));
    check_rekeying_loses_no_packets(&t, &device);
    check_receives_while_send_is_blocked(&t, &mesh.device);
    WAIT.until("sending resumes", || ping("host", "10.5.0.2"));
}
