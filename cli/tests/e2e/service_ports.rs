//! Tests when a service's published port receives traffic.

use std::net::{TcpListener, TcpStream, UdpSocket};

use crate::cluster::{start, with_busybox};
use crate::hosts::{Host, TIMEOUT};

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
    let (first, second, httpd) = (cluster.host(1), cluster.host(2), "exec httpd -f -h /etc");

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
