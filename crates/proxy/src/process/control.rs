//! Serves the agent's requests in order. Only root can reach the socket.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::time::Duration;

use model::proxy::control::{DESCRIPTORS_MAX, Reply, Request, VERSION};
use sys::descriptors;

use crate::options::Scheme;
use crate::server::Proxy;

/// How long a proxy keeps serving its connections after it has closed its listeners.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3600);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(1);
/// How long a thread waits for demand. The agent asks again after each load report.
const DEMAND_TIMEOUT: Duration = model::load::REPORT_INTERVAL.saturating_mul(2);

struct Control {
    proxy: Arc<Proxy>,
    listeners: Vec<TcpListener>,
    is_draining: bool,
}

/// Serves requests until a drain ends the process.
pub fn serve(proxy: Proxy, socket: &UnixListener) -> ! {
    let mut control = Control { proxy: Arc::new(proxy), listeners: Vec::new(), is_draining: false };
    loop {
        // A blocked accept has already reserved its descriptor, so it also works when clients hold all the others.
        match socket.accept() {
            // An error means that the agent no longer waits for the reply.
            Ok((stream, _)) => drop(control.respond(&stream)),
            Err(_) => std::thread::sleep(ACCEPT_RETRY_DELAY),
        }
    }
}

impl Control {
    fn respond(&mut self, stream: &UnixStream) -> io::Result<()> {
        let received = receive(stream);
        if let Ok((Request::AwaitDemand { seen }, _)) = &received {
            return self.reply_on_demand(stream.try_clone()?, *seen);
        }

        let wants_listeners = matches!(received, Ok((Request::Listeners, _)));
        let reply = received.and_then(|(request, sockets)| self.execute(request, sockets));
        let reply = reply.unwrap_or_else(|error| Reply::Failed(error.to_string()));
        send(stream, &reply, if wants_listeners { &self.listeners } else { &[] })
    }

    fn execute(&mut self, request: Request, sockets: Vec<OwnedFd>) -> io::Result<Reply> {
        Ok(match request {
            Request::Ping | Request::Listeners | Request::AwaitDemand { .. } => Reply::Done,
            Request::Configure(config) => Reply::Configured { warnings: self.proxy.configure(&config) },
            Request::Listen { https_port } => self.listen(sockets, https_port).map(|()| Reply::Done)?,
            Request::Drain => self.drain().map(|()| Reply::Done)?,
            Request::Stats => Reply::Stats { counters: self.proxy.counters(), routes: self.proxy.route_stats() },
            Request::CanaryStats => Reply::CanaryStats(self.proxy.canary_stats()),
            Request::InFlight => Reply::InFlight(self.proxy.in_flight()),
            Request::Load => Reply::Load(self.proxy.load()),
        })
    }

    fn reply_on_demand(&self, stream: UnixStream, seen: u64) -> io::Result<()> {
        let proxy = Arc::clone(&self.proxy);
        let reply = move || {
            proxy.await_demand(seen, DEMAND_TIMEOUT);
            send(&stream, &Reply::Done, &[])
        };
        std::thread::Builder::new().name("proxy-demand".into()).spawn(reply).map(drop)
    }

    fn listen(&mut self, sockets: Vec<OwnedFd>, https_port: u16) -> io::Result<()> {
        self.proxy.stop_accepting();
        self.listeners = sockets.into_iter().map(TcpListener::from).collect();
        self.listeners.iter().try_for_each(|listener| {
            let scheme = if listener.local_addr()?.port() == https_port { Scheme::Https } else { Scheme::Http };
            self.proxy.serve(scheme, listener.try_clone()?)
        })
    }

    fn drain(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.is_draining, true) {
            return Ok(());
        }

        // The ports must be free when the agent receives the reply.
        self.proxy.stop_accepting();
        self.listeners.clear();
        let proxy = Arc::clone(&self.proxy);
        let drain = move || {
            proxy.shutdown(DRAIN_TIMEOUT);
            std::process::exit(0)
        };
        std::thread::Builder::new().name("proxy-drain".into()).spawn::<_, ()>(drain).map(drop)
    }
}

fn receive(mut stream: &UnixStream) -> io::Result<(Request, Vec<OwnedFd>)> {
    let mut version = [0];
    let mut json = Vec::new();
    let header = descriptors::receive(stream, &mut version, DESCRIPTORS_MAX)?;
    stream.read_to_end(&mut json)?;
    if version != [VERSION] {
        return Err(io::Error::other(format!("the proxy supports protocol version {VERSION}, not {}", version[0])));
    }
    if header.is_truncated {
        return Err(rustix::io::Errno::MFILE.into());
    }

    // The parser's message could quote a secret.
    Ok((serde_json::from_slice(&json).map_err(|_| io::Error::other("invalid request"))?, header.descriptors))
}

fn send(mut stream: &UnixStream, reply: &Reply, listeners: &[TcpListener]) -> io::Result<()> {
    let sockets: Vec<_> = listeners.iter().map(AsFd::as_fd).collect();
    descriptors::send(stream, &[VERSION], &sockets)?;
    stream.write_all(&serde_json::to_vec(reply)?)
}
