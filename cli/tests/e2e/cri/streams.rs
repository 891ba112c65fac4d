//! Exec, attach and port forwarding over SPDY and WebSocket.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use k8s_cri::v1 as wire;
use serde_json::Value;
use spdystream_rs::frame::{DATA_FLAG_FIN, DataFrame, Frame, SynStreamFrame};
use spdystream_rs::framer::Framer;
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message, WebSocket};

use super::kubelet::{Kubelet, container, shell, sleeper};
use crate::leak_check::open_fd_count;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

fn connect(kubelet: &Kubelet, url: &str) -> TcpStream {
    let address = url.split('/').nth(2).unwrap();
    let socket =
        net::netlink::netns::within(&kubelet.node.netns_path(), || Ok(TcpStream::connect(address))).unwrap().unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    socket
}

fn open(kubelet: &Kubelet, url: &str, protocol: &str) -> Option<WebSocket<TcpStream>> {
    let request = ClientRequestBuilder::new(url.replace("http:", "ws:").parse().unwrap()).with_sub_protocol(protocol);
    tungstenite::client(request, connect(kubelet, url)).ok().map(|(socket, _)| socket)
}

fn send(socket: &mut WebSocket<TcpStream>, channel: u8, bytes: &[u8]) {
    socket.send(Message::binary([&[channel], bytes].concat())).unwrap();
}

/// Returns what each channel has carried when the server closes the connection.
fn read_all(mut socket: WebSocket<TcpStream>) -> BTreeMap<u8, Vec<u8>> {
    let mut channels = BTreeMap::<_, Vec<_>>::new();
    while let Message::Binary(bytes) = socket.read().unwrap() {
        channels.entry(bytes[0]).or_default().extend(&bytes[1..]);
    }
    channels
}

fn exec_url(kubelet: &Kubelet, id: &str, script: &str, tty: bool) -> String {
    let request =
        wire::ExecRequest { container_id: id.into(), cmd: shell(script), tty, stdin: true, stdout: true, stderr: !tty };
    kubelet.call(kubelet.runtime().exec(request)).unwrap().url
}

#[test]
fn exec_carries_all_streams_and_its_url_works_once() {
    let kubelet = Kubelet::start();
    let id = kubelet.run(&kubelet.run_pod("shop"), sleeper("main"));
    let url = exec_url(&kubelet, &id, "cat; echo oops >&2; exit 7", false);
    assert!(open(&kubelet, &format!("{url}0"), "v5.channel.k8s.io").is_none());

    let mut socket = open(&kubelet, &url, "v5.channel.k8s.io").unwrap();
    send(&mut socket, STDIN, b"hello");
    send(&mut socket, CLOSE, &[STDIN]);
    let channels = read_all(socket);

    assert_eq!(channels[&STDOUT], b"hello");
    assert_eq!(channels[&STDERR], b"oops\n");
    let status: Value = serde_json::from_slice(&channels[&ERROR]).unwrap();
    assert_eq!(status["details"]["causes"][0]["message"], "7");
    assert!(open(&kubelet, &url, "v5.channel.k8s.io").is_none());
}

#[test]
fn terminal_follows_the_clients_size() {
    let kubelet = Kubelet::start();
    let id = kubelet.run(&kubelet.run_pod("shop"), sleeper("main"));
    let url = exec_url(&kubelet, &id, "until stty size 2>/dev/null | grep '31 97'; do sleep 0.1; done", true);

    let mut socket = open(&kubelet, &url, "v4.channel.k8s.io").unwrap();
    send(&mut socket, RESIZE, br#"{"Width":97,"Height":31}"#);
    assert_eq!(read_all(socket)[&STDOUT], b"31 97\r\n");
}

#[test]
fn attach_ends_the_input_only_with_stdin_once() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    let attach = |name: &str, stdin_once| {
        let id = kubelet.run(&pod, wire::ContainerConfig { stdin: true, stdin_once, ..container(name, "wc -c") });
        let request = wire::AttachRequest { container_id: id.clone(), stdin: true, stdout: true, ..Default::default() };
        let url = kubelet.call(kubelet.runtime().attach(request)).unwrap().url;

        let mut socket = open(&kubelet, &url, "v5.channel.k8s.io").unwrap();
        send(&mut socket, STDIN, b"four");
        send(&mut socket, CLOSE, &[STDIN]);
        (read_all(socket).remove(&STDOUT).unwrap(), id)
    };

    assert_eq!(attach("once", true).0, b"4\n");
    let (output, id) = attach("open", false);
    assert_eq!(output, b"");
    assert_eq!(kubelet.status(&id).state(), wire::ContainerState::ContainerRunning);
}

#[test]
fn abandoned_streams_leave_no_descriptor_or_terminal() {
    let kubelet = Kubelet::start();
    let id = kubelet.run(&kubelet.run_pod("shop"), sleeper("main"));
    let count = |name: &str| kubelet.exec(&id, &format!("ps -o stat,comm | grep -v ^Z | grep -c {name} || true"));
    let before = open_fd_count(kubelet.node.daemon_pid());

    let start = |script, tty| open(&kubelet, &exec_url(&kubelet, &id, script, tty), "v4.channel.k8s.io").unwrap();
    let sockets =
        Vec::from_iter((0..10).flat_map(|_| [start("exec tail -f /dev/null", true), start("exec cat", false)]));
    kubelet.node.wait_for("the commands run", || count("tail") == "10" && count("cat") == "10");
    drop(sockets);

    kubelet.node.wait_for("they have ended", || count("tail") == "0" && count("cat") == "0");
    kubelet.node.wait_for("their descriptors are closed", || open_fd_count(kubelet.node.daemon_pid()) <= before);
}

fn forward_url(kubelet: &Kubelet, pod: &str, port: Vec<i32>) -> String {
    kubelet
        .call(kubelet.runtime().port_forward(wire::PortForwardRequest { pod_sandbox_id: pod.into(), port }))
        .unwrap()
        .url
}

#[test]
fn websocket_forwards_each_port() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    kubelet.run_server(&pod);

    let mut socket = open(&kubelet, &forward_url(&kubelet, &pod, vec![80, 81]), "v4.channel.k8s.io").unwrap();
    send(&mut socket, 0, b"GET / HTTP/1.0\r\n\r\n");
    let channels = read_all(socket);

    assert!(channels[&0].starts_with(b"\x50\0HTTP/1."));
    assert!(channels[&0].ends_with(b"hello\n"));
    assert_eq!(channels[&1], [80, 0]);
    assert!(String::from_utf8_lossy(&channels[&3]).contains("cannot connect to port 81"));
}

#[test]
fn spdy_forwards_a_connection() {
    let kubelet = Kubelet::start();
    let pod = kubelet.run_pod("shop");
    kubelet.run_server(&pod);
    let url = forward_url(&kubelet, &pod, Vec::new());

    let mut socket = connect(&kubelet, &url);
    let headers =
        "Host: node\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: portforward.k8s.io";
    write!(socket, "POST /{} HTTP/1.1\r\n{headers}\r\n\r\n", url.rsplit('/').next().unwrap()).unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).unwrap();
        response.extend(byte);
    }
    assert!(response.starts_with(b"HTTP/1.1 101"));

    socket.set_nonblocking(true).unwrap();
    let exchange = async {
        let (reader, writer) = tokio::net::TcpStream::from_std(socket).unwrap().into_split();
        let mut framer = Framer::new(writer, reader);
        for (stream_id, kind) in [(1, "error"), (3, "data")] {
            let headers = [("streamtype", kind), ("port", "80"), ("requestid", "0")];
            let headers =
                headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            let syn = SynStreamFrame { stream_id, associated_stream_id: 0, priority: 0, headers, flags: 0 };
            framer.write_frame(&Frame::SynStream(syn)).await.unwrap();
        }
        let request = DataFrame { stream_id: 3, flags: 0, data: "GET / HTTP/1.0\r\n\r\n".into() };
        framer.write_frame(&Frame::Data(request)).await.unwrap();

        let mut received = Vec::new();
        loop {
            match framer.read_frame().await.unwrap() {
                Frame::Data(DataFrame { stream_id: 3, data, .. }) => received.extend(data),
                Frame::Data(error) => break assert_eq!((error.flags, error.data.len()), (DATA_FLAG_FIN, 0)),
                _ => {}
            }
        }
        received
    };
    assert!(kubelet.tokio.block_on(exchange).ends_with(b"hello\n"));
}
