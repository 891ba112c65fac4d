//! Admission control on loopback sockets.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use model::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::stage::Limits;
use super::{Admission, Socket, Stage};

/// Returns test limits of two connections per source and stage. Only `Handshake` has a deadline short enough to expire
/// during a test.
fn small(stage: Stage) -> Limits {
    let deadline = Duration::from_millis(if stage == Stage::Handshake { 1 } else { 3_600_000 });
    let real = stage.limits(1024);
    Limits { per_owner: 2, deadline: real.deadline.and(Some(deadline)), ..real }
}

struct Server {
    admission: Arc<Admission>,
    address: SocketAddr,
    sockets: mpsc::UnboundedReceiver<Socket>,
}

impl Server {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let admission = Admission::with_limits("test", small);
        let (sender, sockets) = mpsc::unbounded_channel();
        tokio::spawn(admission.clone().serve(listener, move |socket| {
            assert!(sender.send(socket).is_ok());
            async {}
        }));
        Self { admission, address, sockets }
    }

    async fn connect(&mut self, stage: Stage) -> (TcpStream, Socket) {
        let client = TcpStream::connect(self.address).await.unwrap();
        let socket = self.sockets.recv().await.unwrap();
        socket.slot().enter(stage);
        (client, socket)
    }
}

async fn works((client, socket): &mut (TcpStream, Socket)) -> bool {
    client.write_all(b"x").await.is_ok() && socket.read_u8().await.is_ok()
}

#[tokio::test]
async fn idle_new_connections_do_not_evict_connections_in_later_stages() {
    let mut server = Server::start().await;
    let mut joining = server.connect(Stage::Anonymous).await;
    let (_client, mut oldest) = server.connect(Stage::Connected).await;
    let blocked = tokio::spawn(async move { oldest.read_u8().await });
    let mut newer = [server.connect(Stage::Connected).await, server.connect(Stage::Connected).await];
    assert!(blocked.await.unwrap().unwrap_err().to_string().contains("evicted"));
    assert!(works(&mut joining).await);
    assert!(works(&mut newer[0]).await);
    assert!(works(&mut newer[1]).await);
}

#[tokio::test]
async fn dropped_connection_frees_its_pool_slot() {
    let mut server = Server::start().await;
    let mut first = server.connect(Stage::Anonymous).await;
    for _ in 0..5 {
        server.connect(Stage::Anonymous).await;
    }
    assert!(works(&mut first).await);
}

#[tokio::test]
async fn deadline_aborts_blocked_read_and_write() {
    let mut server = Server::start().await;
    let (_client, mut socket) = server.connect(Stage::Handshake).await;
    assert!(socket.read_u8().await.unwrap_err().to_string().contains("deadline"));
    let (_client, mut socket) = server.connect(Stage::Handshake).await;
    assert!(socket.write_all(&vec![0; 64 << 20]).await.unwrap_err().to_string().contains("deadline"));
}

#[tokio::test]
async fn byte_limit_applies_only_before_authentication() {
    let mut server = Server::start().await;
    for (stage, is_allowed) in [(Stage::Connected, false), (Stage::Anonymous, false), (Stage::User, true)] {
        let (mut client, mut socket) = server.connect(stage).await;
        tokio::spawn(async move { client.write_all(&vec![0; 100_000]).await });
        let read = socket.read_to_end(&mut Vec::new()).await.map_err(|error| error.to_string());
        let refused = Err("the peer sent too much data before it authenticated".to_owned());
        assert_eq!(read, if is_allowed { Ok(100_000) } else { refused }, "{stage:?}");
    }
}

#[test]
fn worker_connection_limit_is_per_node_not_per_address() {
    let admission = Admission::with_limits("test", small);
    let connect = |node, host| {
        let slot = admission.admit(SocketAddr::from(([192, 0, 2, host], 1)));
        slot.enter(Stage::Worker(NodeId::from_random(node)));
        slot
    };
    let slots = [connect(1, 1), connect(2, 1), connect(2, 2), connect(2, 3)];
    assert_eq!(slots.map(|slot| slot.stage().is_some()), [true, false, true, true]);
}

#[tokio::test]
async fn descriptor_exhaustion_closes_only_unauthenticated_connections() {
    let mut server = Server::start().await;
    let mut manager = server.connect(Stage::Trusted).await;
    let mut stranger = server.connect(Stage::Anonymous).await;
    server.admission.recover(&rustix::io::Errno::PERM.into());
    assert!(works(&mut stranger).await);
    server.admission.recover(&rustix::io::Errno::MFILE.into());
    assert!(!works(&mut stranger).await);
    assert!(works(&mut manager).await);
}
