//! Creates the sockets for forwarded queries and for probes, inside the network namespaces of containers.
//!
//! A socket stays in the namespace in which it was created. One thread enters the namespace for each socket and leaves
//! it again, so the thread that answers queries never blocks, and no idle thread keeps a namespace alive.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns, unshare};
use parking_lot::Mutex;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use tokio::sync::{mpsc, oneshot};

use super::reply::Transport;

#[derive(Debug)]
struct Request {
    netns: PathBuf,
    server: SocketAddr,
    transport: Transport,
    response: oneshot::Sender<io::Result<OwnedFd>>,
}

/// A handle to the thread that creates sockets. The thread starts on first use and exits when the handle is dropped.
#[derive(Debug, Default)]
pub struct SocketOpener {
    /// The queue is bounded by the callers, because each request belongs to a probe, or holds a permit.
    requests: Mutex<Option<mpsc::UnboundedSender<Request>>>,
}

impl SocketOpener {
    /// Creates a non-blocking, unconnected socket for `server`, in the namespace at `netns` or else in the caller's.
    ///
    /// # Errors
    /// Fails if the namespace cannot be entered, or the socket cannot be created.
    pub async fn open(&self, netns: Option<&Path>, server: SocketAddr, transport: Transport) -> io::Result<OwnedFd> {
        let Some(netns) = netns else { return create(server, transport) };
        let (response, received) = oneshot::channel();
        // If the thread has just exited, the request is dropped and `received` fails.
        let _ = self.sender()?.send(Request { netns: netns.into(), server, transport, response });
        received.await.map_err(io::Error::other)?
    }

    fn sender(&self) -> io::Result<mpsc::UnboundedSender<Request>> {
        let mut requests = self.requests.lock();
        if let Some(sender) = requests.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let (sender, receiver) = mpsc::unbounded_channel();
        std::thread::Builder::new().name("netns-sockets".into()).spawn(move || serve(receiver))?;
        Ok(requests.insert(sender).clone())
    }
}

/// Returns a namespace that this thread can return to. Without root, that has to be a new one instead of the host's.
fn home() -> io::Result<File> {
    let current = || File::open("/proc/thread-self/ns/net");
    if setns(current()?, CloneFlags::CLONE_NEWNET).is_err() {
        unshare(CloneFlags::CLONE_NEWNET)?;
    }
    current()
}

fn serve(mut requests: mpsc::UnboundedReceiver<Request>) {
    let home = home();
    while let Some(Request { netns, server, transport, response }) = requests.blocking_recv() {
        let entered = File::open(netns).and_then(|namespace| Ok(setns(namespace, CloneFlags::CLONE_NEWNET)?));
        let socket = entered.and_then(|()| create(server, transport));
        let is_home = home.as_ref().is_ok_and(|home| setns(home, CloneFlags::CLONE_NEWNET).is_ok());
        // The query may have timed out.
        let _ = response.send(socket);
        if !is_home {
            // Exiting is the only other way to release the namespace.
            return;
        }
    }
}

fn create(server: SocketAddr, transport: Transport) -> io::Result<OwnedFd> {
    let family = if server.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let kind = match transport {
        Transport::Udp => SocketType::DGRAM,
        Transport::Tcp => SocketType::STREAM,
    };
    Ok(socket_with(family, kind, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC, None)?)
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::netlink::netns;

    #[test]
    fn socket_is_created_in_the_namespace_and_no_thread_stays_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("net");
        netns::create(&path).unwrap();
        let server = netns::within(&path, || Ok(UdpSocket::bind("127.0.0.1:0").unwrap())).unwrap();
        let address = server.local_addr().unwrap();
        let opener = SocketOpener::default();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let open = || runtime.block_on(opener.open(Some(&path), address, Transport::Udp));
        UdpSocket::from(open().unwrap()).send_to(b"query", address).unwrap();
        server.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        assert_eq!(server.recv(&mut [0; 8]).unwrap(), 5);

        let inode = |path: &Path| std::fs::metadata(path).unwrap().ino();
        let mut threads = std::fs::read_dir("/proc/self/task").unwrap().map(|entry| entry.unwrap().path());
        let is_opener =
            |thread: &PathBuf| std::fs::read(thread.join("comm")).is_ok_and(|name| name == b"netns-sockets\n");
        assert_ne!(inode(&threads.find(is_opener).unwrap().join("ns/net")), inode(&path));
        netns::remove(&path).unwrap();
        assert!(open().is_err(), "there is no fallback to the host's namespace");
    }
}
