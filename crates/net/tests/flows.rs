//! Tests how connections behave while backends and tables change, in real network namespaces.

use std::io::{ErrorKind, Read, Result, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::Protocol;
use net::Network;
use net::netlink::netns;
use net::plan::{AttachmentPlan, Family};
use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, sockopt};

use crate::topology::{HOST, HOST6, OUTSIDE, OUTSIDE6, Topology, apply, dual_stack_plan, ip, key, plan, port, vip};

#[test]
fn udp_flow_moves_off_a_removed_backend() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    let network = Network::new(key());
    plan.running = [ip("10.1.0.5").into()].into();
    plan.ports[1] = port(Protocol::Udp, 8080, &[(5, 80)]);
    apply(&t, &network, &plan);
    t.serve("a", ip("10.1.0.5"), 80);
    t.serve("b", Ipv4Addr::UNSPECIFIED, 80);

    // Use one client socket throughout, like a DNS resolver or a game does.
    let client = t.on_host(|| UdpSocket::bind((HOST, 0)).unwrap());
    client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let request = || {
        let mut buffer = [0; 100];
        client.send_to(b"x", (HOST, 8080)).unwrap();
        let (length, _) = client.recv_from(&mut buffer).unwrap();
        buffer[..length.min(1)].to_vec()
    };
    assert_eq!(request(), b"a");

    plan.ports[1] = port(Protocol::Udp, 8080, &[(6, 80)]);
    plan.draining = plan.running.clone();
    apply(&t, &network, &plan);
    assert_eq!(request(), b"a", "the flow must stay while the backend drains");

    (plan.running, plan.draining) = Default::default();
    plan.attachments.retain(|attachment| attachment.container != crate::topology::container(5));
    assert!(apply(&t, &network, &plan).flows_deleted >= 1);
    assert_eq!(request(), b"b");
}

/// Checks that data flows in both directions of a connection.
fn exchange_data((client, server): &mut (TcpStream, TcpStream)) {
    let mut buffer = [0; 2];
    client.write_all(b"on").unwrap();
    server.read_exact(&mut buffer).unwrap();
    server.write_all(b"on").unwrap();
    client.read_exact(&mut buffer).unwrap();
}

#[test]
fn connections_survive_default_route_change() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    let addresses = ["10.1.0.7", "fd00:1::7"].map(|address| address.parse().unwrap()).into();
    plan.attachments.push(AttachmentPlan { addresses, ..crate::topology::attachment(&t.path("c"), 7, 1, "eth1") });
    let network = Network::new(key());
    apply(&t, &network, &plan);

    let listener = netns::within(&t.path("outside"), || Ok(TcpListener::bind("[::]:99").unwrap())).unwrap();
    let mut connections = [IpAddr::from(OUTSIDE), OUTSIDE6.into()].map(|to| {
        let client = netns::within(&t.path("c"), || Ok(TcpStream::connect((to, 99)).unwrap())).unwrap();
        let server = listener.accept().unwrap().0;
        [&client, &server].into_iter().for_each(|end| end.set_read_timeout(Some(Duration::from_secs(10))).unwrap());
        (client, server)
    });

    let assert_default_route = |device: &str| {
        for family in ["-4", "-6"] {
            let routes = String::from_utf8(t.run("c", "ip", &[family, "route", "show", "default"]).stdout).unwrap();
            assert!(routes.lines().count() == 1, "{routes}");
            assert!(routes.contains(device), "{routes}");
        }
    };
    assert_default_route("dev eth0");

    let moved = plan.attachments.iter_mut().filter(|attachment| attachment.container == crate::topology::container(7));
    moved.for_each(|attachment| {
        attachment.default_route_families =
            if attachment.interface == "eth1" { Family::ALL.to_vec() } else { Vec::new() }
    });
    apply(&t, &network, &plan);
    assert_default_route("dev eth1");

    connections.iter_mut().for_each(exchange_data);
    t.serve("outside", OUTSIDE, 98);
    assert_eq!(t.request("c", "tcp", OUTSIDE, 98), format!("outside {HOST}"), "new connections must work too");
}

#[test]
fn connections_survive_draining_and_reset_on_backend_removal() {
    let mut t = Topology::new();
    let mut plan = dual_stack_plan(&mut t);
    let backend = |address: &str| SocketAddr::new(address.parse().unwrap(), 80);
    plan.running = ["10.1.0.6", "fd00:1::6"].map(|address| address.parse().unwrap()).into();
    plan.ports[0].backends = vec![backend("10.1.0.6"), backend("fd00:1::6")];
    plan.vips = vec![vip(&[6])];

    let network = Network::new(key());
    apply(&t, &network, &plan);
    let listener = netns::within(&t.path("b"), || Ok(TcpListener::bind("[::]:80").unwrap())).unwrap();
    let to: [(&str, IpAddr, u16); 5] = [
        ("outside", HOST.into(), 8080),
        ("outside", HOST6.into(), 8080),
        ("host", HOST.into(), 8080),
        ("a", ip("10.1.0.2").into(), 80),
        ("host", ip("10.1.0.2").into(), 80),
    ];

    let mut connections = to.map(|(from, address, port)| {
        let client = netns::within(&t.path(from), || Ok(TcpStream::connect((address, port)).unwrap())).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        (client, listener.accept().unwrap().0)
    });

    // Another backend takes new connections, while the draining backend keeps serving existing ones.
    plan.ports[0].backends = vec![backend("10.1.0.5"), backend("fd00:1::5")];
    plan.vips = vec![vip(&[5])];
    plan.draining = plan.running.clone();
    apply(&t, &network, &plan);
    connections.iter_mut().for_each(exchange_data);

    // The backend disappears without closing its connections. Clients that are only reading must get a reset.
    (plan.running, plan.draining) = Default::default();
    plan.attachments.retain(|attachment| attachment.container != crate::topology::container(6));
    assert!(apply(&t, &network, &plan).flows_deleted >= to.len());

    for ((client, _), to) in connections.iter_mut().zip(to) {
        assert_eq!(client.read(&mut [0; 2]).unwrap_err().kind(), ErrorKind::ConnectionReset, "{to:?}");
    }
}

/// Connects from `port` on the outside machine to the host's port 8080.
fn connect_from(t: &Topology, port: u16) -> Result<TcpStream> {
    let connect = || {
        let client = socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
        socket::bind(client.as_raw_fd(), &SockaddrIn::new(0, 0, 0, 0, port))?;
        socket::connect(client.as_raw_fd(), &SockaddrIn::from(std::net::SocketAddrV4::new(HOST, 8080)))?;
        Ok(TcpStream::from(client))
    };
    netns::within(&t.path("outside"), || Ok(connect())).unwrap()
}

/// Closes a connection with a TCP reset, like a process that is killed with unread data.
fn reset(end: TcpStream) {
    socket::setsockopt(&end, sockopt::Linger, &libc::linger { l_onoff: 1, l_linger: 0 }).unwrap();
}

#[test]
fn reconnect_from_same_port_after_reset_reaches_new_backend() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    plan.running = [ip("10.1.0.6").into()].into();
    plan.ports[0] = port(Protocol::Tcp, 8080, &[(6, 80)]);
    let network = Network::new(key());
    apply(&t, &network, &plan);
    t.serve("a", ip("10.1.0.5"), 80);

    let listener = netns::within(&t.path("b"), || Ok(TcpListener::bind("0.0.0.0:80").unwrap())).unwrap();
    let ports = [4000, 4001];
    let mut connections = ports.map(|port| (connect_from(&t, port).unwrap(), listener.accept().unwrap().0));
    plan.ports[0] = port(Protocol::Tcp, 8080, &[(5, 80)]);
    plan.draining = plan.running.clone();
    apply(&t, &network, &plan);

    // A reset that follows unacknowledged data leaves the conntrack entry in the established state.
    (0..20).for_each(|_| exchange_data(&mut connections[1]));
    for (mut client, server) in connections {
        reset(server);
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }

    // Simulate the managers reporting the task as stopped before its container leaves the network.
    (plan.running, plan.draining) = Default::default();
    apply(&t, &network, &plan);
    plan.attachments.retain(|attachment| attachment.container != crate::topology::container(6));
    apply(&t, &network, &plan);
    for port in ports {
        assert_eq!(std::io::read_to_string(connect_from(&t, port).unwrap()).unwrap(), format!("a {OUTSIDE}"));
    }
}

#[test]
fn direct_connection_to_removed_container_is_reset() {
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    let network = Network::new(key());
    apply(&t, &network, &plan);
    let listener = netns::within(&t.path("b"), || Ok(TcpListener::bind("0.0.0.0:80").unwrap())).unwrap();
    let mut client = netns::within(&t.path("a"), || Ok(TcpStream::connect("10.1.0.6:80").unwrap())).unwrap();
    let _server = listener.accept().unwrap();
    plan.attachments.retain(|attachment| attachment.container != crate::topology::container(6));
    apply(&t, &network, &plan);
    client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    client.write_all(b"?").unwrap();
    assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

/// Regression test: deleting and recreating the nftables table caused a refused connection about once in a few hundred
/// rounds.
#[test]
fn no_connection_is_refused_while_rules_are_replaced() {
    const ROUNDS: usize = 500;
    let mut t = Topology::new();
    let mut plan = plan(&mut t);
    let network = Network::new(key());
    apply(&t, &network, &plan);

    let listener = netns::within(&t.path("a"), || Ok(TcpListener::bind("0.0.0.0:80").unwrap())).unwrap();
    let done = AtomicBool::new(false);
    let connect = || {
        let client = TcpStream::connect_timeout(&(HOST, 8081).into(), Duration::from_secs(10))?;
        listener.accept().map(|_server| reset(client))
    };
    let until_done = || std::iter::repeat_with(connect).take_while(|_| !done.load(Ordering::Relaxed)).collect();

    std::thread::scope(|scope| {
        let client = scope.spawn(|| netns::within::<Result<()>>(&t.path("outside"), || Ok(until_done())).unwrap());
        let replace = |_: &usize| {
            plan.networks[2].isolate_containers ^= true;
            t.on_host(|| network.apply(&plan)).is_ok_and(|report| report.table_replaced)
        };
        let replaced = (0..ROUNDS).filter(replace).count();
        done.store(true, Ordering::Relaxed);
        assert_eq!(replaced, ROUNDS);
        client.join().unwrap().unwrap();
    });
}
