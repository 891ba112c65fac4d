//! Tests when a service's published port receives traffic.

use std::net::{TcpListener, TcpStream, UdpSocket};

use testkit::{Host, TIMEOUT};

use crate::cluster::{start, with_busybox};

/// Returns the arguments that create a service on host1 which runs `script`.
fn create<'a>(name: &'a str, flags: &[&'a str], script: &'a str) -> Vec<&'a str> {
    let common = ["service", "create", "--stop-grace-period=0s", "--constraint=node.hostname==host1", "--name", name];
    [&common, flags, &["busybox", "sh", "-c", script]].concat()
}

fn serves(client: &Host, address: &str) -> bool {
    client.command("curl").args(["-fsm2", &format!("http://{address}/passwd")]).output().unwrap().status.success()
}

#[test]
fn service_leaves_a_port_to_the_host_process_until_it_is_free() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let first = cluster.host(1);
    let second = cluster.host(2);
    let httpd = "exec httpd -f -h /etc";

    // An ingress port, on a node without a task.
    let (tcp, udp) =
        second.in_netns(|| (TcpListener::bind("0.0.0.0:22").unwrap(), UdpSocket::bind("0.0.0.0:22").unwrap()));
    first.ok(&create("web", &["-p22:80", "-p22:80/udp"], httpd));
    let conflict = "cannot publish a port on node host2";
    cluster.wait_for("the conflict is reported", || first.ok(&["why", "web"]).contains(conflict));
    assert!(String::from_utf8_lossy(&first.orca(&["service", "scale", "web=2"]).stderr).contains(conflict));
    cluster.wait_for("the other node serves", || serves(second, "10.77.0.1:22"));
    let connection = first.in_netns(|| {
        UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"x", "10.77.0.2:22").unwrap();
        TcpStream::connect("10.77.0.2:22").unwrap()
    });
    udp.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(udp.recv(&mut [0]).unwrap(), 1);
    tcp.set_nonblocking(true).unwrap();
    cluster.wait_for("the host process gets the connection", || tcp.accept().is_ok());
    drop((connection, tcp, udp));
    cluster.wait_for("the port is published", || serves(first, "10.77.0.2:22"));
    cluster.wait_for("the conflict is gone", || !first.ok(&["why", "web"]).contains(conflict));

    let tcp = first.in_netns(|| TcpListener::bind("0.0.0.0:23").unwrap());
    let error = first.fails(&create("edge", &["--restart-delay=1s", "-pmode=host,published=23,target=80"], httpd));
    assert!(error.contains("port 23/tcp on 0.0.0.0 is already in use"), "{error}");
    drop(tcp);
    cluster.wait_for("a later task starts", || serves(second, "10.77.0.1:23"));
}

#[test]
fn deployment_waits_until_the_task_listens() {
    let cluster = start(1);
    with_busybox(&cluster);
    let host = cluster.host(1);
    // Neither a loopback listener nor another port counts.
    let script = "httpd -p 127.0.0.1:81; httpd -p 82; sleep 3; touch /listens; exec httpd -f -h /etc";
    host.ok(&create("web", &["-p8080:80", "-p8081:81"], script));
    host.ok(&["exec", host.ok(&["ps", "-q"]).trim(), "test", "-e", "/listens"]);
    cluster.wait_for("the task serves", || serves(host, "10.77.0.1:8080"));
}

/// Deploys a stack whose healthy server listens on port 8000. Returns the exit code, and the errors as one line.
fn deploy(host: &Host, port: &str) -> (Option<i32>, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!(
        "services:
  api:
    image: busybox
    command: httpd -f -p 0.0.0.0:8000 -h /etc
    stop_grace_period: 0s
    healthcheck: {{test: 'true', interval: 1s}}
    ports: ['{port}']
    deploy: {{placement: {{constraints: [node.hostname==host1]}}}}
"
    );
    std::fs::write(file.path(), text).unwrap();

    let output = host.orca(&["stack", "deploy", "-qc", file.path().to_str().unwrap(), "shop"]);
    let errors = String::from_utf8_lossy(&output.stderr);
    (output.status.code(), Vec::from_iter(errors.split_whitespace()).join(" "))
}

#[test]
fn release_fails_unless_its_published_port_answers() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let host = cluster.host(1);
    assert_eq!(deploy(host, "8080:8000").0, Some(0));

    let _here = host.in_netns(|| TcpListener::bind("0.0.0.0:9090").unwrap());
    let _there = cluster.host(2).in_netns(|| TcpListener::bind("0.0.0.0:9091").unwrap());
    for (port, cause) in [
        ("8080:80", "listen on 0.0.0.0:80; it listens on 0.0.0.0:8000"),
        ("9090:8000", "port 9090/tcp on 0.0.0.0 is already in use"),
        ("9091:8000", "node host2 cannot publish its port: port 9091/tcp"),
    ] {
        let (code, errors) = deploy(host, port);
        assert_eq!(code, Some(123), "{errors}");
        assert!(errors.contains(cause), "{errors}");
        cluster.wait_for("the first release serves", || serves(host, "10.77.0.1:8080"));
    }

    assert_eq!(deploy(host, "8081:8000").0, Some(0));
    cluster.wait_for("the new port serves", || serves(host, "10.77.0.1:8081"));
}

#[test]
fn listening_ports_exclude_loopback_and_other_protocols() {
    let node = crate::support::Node::prepare(&[]);
    let bind = || {
        let tcp = ["0.0.0.0:1", "[::]:2", "127.0.0.1:3", "[::1]:4"].map(|at| TcpListener::bind(at).unwrap());
        Ok((tcp, UdpSocket::bind("0.0.0.0:5").unwrap()))
    };
    let _open = net::netlink::netns::within(&node.netns_path(), bind).unwrap();
    let sockets = net::netlink::Connections::open(&node.netns_path()).unwrap();
    assert_eq!(sockets.listening_ports(model::Protocol::Tcp).unwrap(), [1, 2].into());
    assert_eq!(sockets.listening_ports(model::Protocol::Udp).unwrap(), [5].into());
}
