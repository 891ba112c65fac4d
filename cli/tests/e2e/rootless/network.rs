//! Tests of rootless networking. The host has no default route.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::words;
use crate::support::Node;

const HOST: &str = "198.51.100.1";
const READ_TIMEOUT: Option<Duration> = Some(Duration::from_secs(60));

const PROJECT: &str = "name: shop
services:
  web:
    image: busybox
    container_name: web
    command: httpd -f -h /www
    init: true
    volumes: ['.:/www']
    ports: ['8000:80', '127.0.0.1:8001:81', '8002:82/udp']
    x-orca-routes: [{host: web.localhost, target: 80, tls: off}]
";

fn on_host<T: Send>(node: &Node, work: impl FnOnce() -> T + Send) -> T {
    net::netlink::netns::within(&node.netns_path(), || Ok(work())).unwrap()
}

fn in_web<T: Send>(node: &Node, work: impl FnOnce() -> T + Send) -> T {
    let pid = node.ok(&words("inspect -f {{.State.Pid}} web"));
    net::netlink::netns::within(format!("/proc/{}/ns/net", pid.trim()).as_ref(), || Ok(work())).unwrap()
}

fn pasta_pid(node: &Node) -> Option<Pid> {
    let record = std::fs::read(node.run_dir().join("pasta.json")).ok()?;
    Pid::from_raw(serde_json::from_slice::<serde_json::Value>(&record).ok()?["pid"].as_i64()? as i32)
}

#[test]
fn ports_and_routes_keep_the_client_address_and_obey_the_firewall() {
    let node = super::start().with_busybox();
    node.in_host(&["ip", "address", "add", HOST, "dev", "lo"]);
    node.in_host(&["sh", "-c", "echo 1024 >/proc/sys/net/ipv4/ip_unprivileged_port_start"]);
    node.file("compose.yml", PROJECT);
    std::fs::create_dir(node.files().join("cgi-bin")).unwrap();
    let script = node.file("cgi-bin/peer", "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n%s' $REMOTE_ADDR\n");
    std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755)).unwrap();

    for (command, remedy) in [
        ("up -d", "--proxy-http-port 8080"),
        ("run --rm -p 81:80 busybox true", "ip_unprivileged_port_start=81"),
        ("network create -d macvlan -o parent=eth0 lan", "runs as root"),
    ] {
        let error = String::from_utf8(node.orca(&words(command)).stderr).unwrap();
        assert!(error.contains(remedy), "{command}: {error}");
    }

    node.ok(&words("swarm update --proxy-http-port 8080 --proxy-https-port 8443"));
    node.wait_for("the node knows the new ports", || node.orca(&["up", "-d"]).status.success());
    let peer = |address: &str| node.get(&format!("http://{address}/cgi-bin/peer"));
    let published = format!("{HOST}:8000");
    node.wait_for("the route is served", || peer("web.localhost:8080").is_some());
    node.wait_for("the client's address is kept", || peer(&published).is_some_and(|it| it.contains(HOST)));
    node.wait_for("IPv6 clients are served", || peer("[::1]:8000").is_some());

    let script = format!("ping -c1 -W60 web && wget -qO- http://{published}/cgi-bin/peer");
    node.ok(&["run", "--rm", "--network", "shop_default", "busybox", "sh", "-c", &script]);
    check_congestion_control(&node);
    check_half_close(&node);
    check_datagrams(&node);

    let proxy = format!("http://{HOST}:8080");
    let proxy_responds = || node.host_command("curl").arg(&proxy).output().unwrap().status.success();
    assert!(proxy_responds());
    node.ok(&["firewall", "deny", HOST]);
    node.wait_for("the port is closed", || peer(&published).is_none());
    node.wait_for("the route is closed", || !proxy_responds());
    node.wait_for("local clients are served", || peer("127.0.0.1:8000").is_some());
}

fn check_congestion_control(node: &Node) {
    let algorithm = in_web(node, || std::fs::read_to_string("/proc/sys/net/ipv4/tcp_congestion_control").unwrap());
    assert!(!algorithm.starts_with("bbr"), "BBR stalls uploads through pasta");
}

fn check_half_close(node: &Node) {
    let listener = in_web(node, || TcpListener::bind("0.0.0.0:81").unwrap());
    assert!(on_host(node, || TcpStream::connect((HOST, 8001))).is_err(), "the port is only on loopback");
    std::thread::spawn(move || {
        let (mut server, _) = listener.accept().unwrap();
        server.read_to_end(&mut Vec::new()).unwrap();
        server.write_all(b"late").unwrap();
    });

    let client = on_host(node, || TcpStream::connect("127.0.0.1:8001").unwrap());
    client.set_read_timeout(READ_TIMEOUT).unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(std::io::read_to_string(client).unwrap(), "late");
}

fn check_datagrams(node: &Node) {
    let server = in_web(node, || UdpSocket::bind("0.0.0.0:82").unwrap());
    let client = on_host(node, || UdpSocket::bind((HOST, 0)).unwrap());
    server.set_read_timeout(READ_TIMEOUT).unwrap();
    client.set_read_timeout(READ_TIMEOUT).unwrap();

    client.send_to(b"in", (HOST, 8002)).unwrap();
    let (_, from) = server.recv_from(&mut [0; 8]).unwrap();
    assert_eq!(from.ip().to_string(), HOST);
    server.send_to(b"out", from).unwrap();
    assert_eq!(client.recv(&mut [0; 8]).unwrap(), 3);

    // A new flow from a privileged port leaves through pasta.
    server.send_to(b"pasta", client.local_addr().unwrap()).unwrap();
    assert_eq!(client.recv(&mut [0; 8]).unwrap(), 5);

    let sender = in_web(node, || UdpSocket::bind("0.0.0.0:8003").unwrap());
    sender.send_to(b"free", client.local_addr().unwrap()).unwrap();
    assert_eq!(client.recv(&mut [0; 8]).unwrap(), 4);
    assert!(on_host(node, || UdpSocket::bind("0.0.0.0:8003")).is_ok(), "pasta holds the source port");
}

#[test]
fn gateway_follows_the_host_and_pasta_is_restarted_without_a_daemon() {
    let mut node = super::start().with_busybox();
    node.ok(&words("run -d --init --name web busybox sleep 1000"));
    let gateway = node.ok(&words("inspect -f {{.NetworkSettings.Networks.bridge.Gateway}} web"));
    let netns = format!("/proc/{}/ns/net", node.ok(&words("inspect -f {{.State.Pid}} web")).trim());
    let reaches = |port: u16| {
        let address = format!("{}:{port}", gateway.trim()).parse().unwrap();
        let connect = || Ok(TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok());
        net::netlink::netns::within(netns.as_ref(), connect).unwrap()
    };

    let _servers = on_host(&node, || ["0.0.0.0:7000", "127.0.0.1:7001"].map(|at| TcpListener::bind(at).unwrap()));
    node.in_host(&["ip", "address", "add", HOST, "dev", "lo"]);
    node.wait_for("the gateway leads to the host's new address", || reaches(7000));
    assert!(!reaches(7001), "the host's loopback must be unreachable");

    node.kill_daemon();
    let first = pasta_pid(&node).unwrap();
    kill_process(first, Signal::KILL).unwrap();
    node.wait_for("pasta is replaced", || pasta_pid(&node).is_some_and(|pid| pid != first));
    node.wait_for("the host is reachable again", || reaches(7000));

    let second = pasta_pid(&node);
    node.start_daemon();
    node.ok(&words("run --rm busybox true"));
    assert_eq!(pasta_pid(&node), second);
}
