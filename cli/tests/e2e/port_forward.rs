//! Tests for `orca port-forward`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};

use crate::cluster::{start, with_busybox};
use crate::support::{Node, orca_binary};
use crate::users::{LISTEN, Stream, as_user, assert_fails, create};

const STACK: &str = "services:
  web:
    image: busybox
    command: httpd -f -p 127.0.0.1:8000 -h /etc
    stop_grace_period: 0s
";

/// Returns the hostname of the container at the other end.
fn hostname(mut socket: TcpStream) -> Option<String> {
    socket.write_all(b"GET /hostname HTTP/1.0\r\n\r\n").ok()?;
    socket.shutdown(Shutdown::Write).ok()?;

    let mut response = String::new();
    socket.read_to_string(&mut response).ok()?;
    Some(response.split_once("\r\n\r\n")?.1.to_owned())
}

#[test]
fn connections_reach_loopback_on_a_worker_and_follow_the_service() {
    let mut cluster = start(2);
    with_busybox(&cluster);
    cluster.form(1, 1);
    let manager = cluster.host(1);
    let stack = format!("{STACK}    deploy:\n      placement:\n        constraints: [node.role==worker]\n");
    assert!(manager.orca_with(&["stack", "deploy", "-c", "-", "shop"], &stack).status.success());

    let command = manager.orca_command(&["port-forward", "shop_web", "9000:8000", "9001"]);
    let _forward = manager.in_netns(|| Stream::open(command));
    let connect = |port: u16| manager.in_netns(|| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap());
    cluster.wait_for("the server listens", || hostname(connect(9000)).is_some());
    assert_eq!(hostname(connect(9001)), None);

    // These are more connections than a node has tunnels.
    let first = hostname(connect(9000)).unwrap();
    let mut sockets = Vec::from_iter((0..70).map(|_| connect(9000)));
    while let Some(socket) = sockets.pop() {
        assert_eq!(hostname(socket).as_ref(), Some(&first));
    }

    manager.ok(&["service", "update", "--force", "--detach", "shop_web"]);
    cluster.wait_for("the new task responds", || hostname(connect(9000)).is_some_and(|name| name != first));
}

#[test]
fn deployer_reaches_only_its_own_tasks_until_it_is_revoked() {
    let node = Node::start_with(&LISTEN).with_busybox();
    node.ok(&["swarm", "init", "--advertise-addr=127.0.0.1"]);
    let ann = create(&node, &["ann", "--role=deployer", "--stack=shop"]);
    let bob = create(&node, &["bob", "--role=deployer", "--stack=blog", "--read-all"]);
    let orca = |user: &std::path::Path, args: &[&str]| as_user(node.host_command(orca_binary()), user, args);
    let file = node.file("shop.yml", STACK);
    crate::users::run(orca(&ann, &["stack", "deploy", "-c", file.to_str().unwrap(), "shop"])).unwrap();

    let on_host = "service create --name=shop_agent --network=host --stop-grace-period=0s --update-monitor=1ms \
        --label=com.docker.stack.namespace=shop --label=io.orca.confined=shop busybox sleep 9999";
    node.ok(&Vec::from_iter(on_host.split(' ')));
    assert_fails(orca(&ann, &["port-forward", "shop_agent", ":22"]), "network of its host");
    assert_fails(orca(&bob, &["port-forward", "shop_web", ":8000"]), "permission denied");

    let mut forward = Stream::open(orca(&ann, &["port-forward", "shop_web.1", "8000"]));
    node.wait_for("the server responds", || node.get("http://127.0.0.1:8000/hostname").is_some());
    assert!(node.ok(&["system", "audit"]).contains("port-forward"));

    node.ok(&["user", "revoke", "ann"]);
    node.wait_for("the command ends", || forward.is_closed());
}
