//! `orca port-forward`: forwards local TCP ports to a service, task or container on any node.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use client::port_forward::Forward;
use futures::stream::{self, Stream, StreamExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tonic::{Code, Status};

use crate::client::{Client, DaemonTarget, locate, services};
use crate::error::{Error, Result};
use crate::output::format;
use crate::output::table::printable;

/// The maximum number of open connections. Further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 128;
/// How long a connection waits for a task to be replaced.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often the command checks that its user still has access.
const ACCESS_INTERVAL: Duration = Duration::from_secs(2);

/// Arguments of `orca port-forward`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Local IP address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: Vec<IpAddr>,
    /// Name or ID of a service, task or container
    service: String,
    /// TCP ports to forward; with an empty LOCAL or 0, a free local port is chosen
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = parse_ports)]
    ports: Vec<Ports>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ports {
    local: u16,
    remote: u16,
}

fn parse_ports(text: &str) -> std::result::Result<Ports, &'static str> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { "0" } else { local };
    match (local.parse::<u16>(), remote.parse::<u16>()) {
        (Ok(local), Ok(remote @ 1..)) => Ok(Ports { local, remote }),
        _ => Err("expected TCP ports, such as 5432 or 8080:80"),
    }
}

/// Forwards connections until the command is interrupted, or its user loses access.
pub async fn run(host: &DaemonTarget, args: Args) -> Result<()> {
    let client = services::connect_to_owner(host, &args.service).await?;
    let target = choose(&client, &args.service).await?;

    let mut listeners = Vec::new();
    let mut summary = String::new();
    for ports in &args.ports {
        for address in &args.address {
            let (listener, bound) = listen(SocketAddr::new(*address, ports.local)).await?;
            summary.push_str(&format!("Forwarding {bound} to port {} of {}\n", ports.remote, target.name));
            listeners.push(Box::pin(connections(listener, ports.remote)));
        }
    }
    format::write(&summary)?;

    let forwarder = Forwarder { client, name: args.service, target: Mutex::new(target) };
    let serve = stream::select_all(listeners)
        .for_each_concurrent(CONNECTIONS_MAX, |(socket, port)| forwarder.serve(socket, port));
    tokio::select! {
        () = serve => Ok(()),
        status = access_lost(&forwarder.client) => Err(status.into()),
    }
}

async fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    let failed = |error: std::io::Error| Error::Local {
        action: "listen",
        reason: format!("{address}: {error}; choose another local port with LOCAL:PORT"),
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

fn connections(listener: TcpListener, port: u16) -> impl Stream<Item = (TcpStream, u16)> {
    stream::unfold(listener, move |listener| async move {
        loop {
            let accepted = listener.accept().await;
            match accepted {
                Ok((socket, _)) => return Some(((socket, port), listener)),
                Err(error) => eprintln!("orca: cannot accept a connection: {error}"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    })
}

/// Waits until the daemon rejects the user. By then, it has closed the forwarded connections itself.
async fn access_lost(client: &Client) -> Status {
    loop {
        tokio::time::sleep(ACCESS_INTERVAL).await;
        if let Err(status) = client.is_in_swarm().await
            && matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        {
            return status;
        }
    }
}

/// The container that gets new connections.
#[derive(Clone)]
struct Target {
    /// A client for the container's node.
    client: Client,
    container: String,
    name: String,
}

impl Target {
    async fn reach(client: &Client, reference: &str, name: &str) -> Result<Self> {
        let (client, container) = locate::find(client, reference).await?;
        Forward::open(&client, &container, 0).await?;
        Ok(Self { client, container, name: printable(name) })
    }
}

/// Finds a reachable task of the service `name`, or else the task or container with that name.
async fn choose(client: &Client, name: &str) -> Result<Target> {
    // A worker cannot list services, but has containers. A name such as `db` must not match the start of an ID.
    let services = client::services::list_named(&mut client.clone(), &[name]).await.unwrap_or_default();
    let is_id = |id: String| name.len() >= 12 && id.starts_with(name);
    let Some(service) = services.iter().find(|it| it.spec.name == name || is_id(it.id.to_string())) else {
        return Target::reach(client, name, name).await;
    };

    let mut failure = Error::Precondition(format!("service {name} has no running task; see `orca why {name}`"));
    for task in client::tasks::running(client, service).await? {
        let local = task.status.container.as_ref().filter(|_| client.is_for_projects());
        let reference = local.map_or_else(|| task.id.to_string(), |container| container.id.to_string());
        match Target::reach(client, &reference, &task.name).await {
            Ok(target) => return Ok(target),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

struct Forwarder {
    client: Client,
    name: String,
    target: Mutex<Target>,
}

impl Forwarder {
    /// Serves one connection. Its failure does not affect the others.
    async fn serve(&self, socket: TcpStream, port: u16) {
        let error = match self.open(port).await {
            Ok(forward) => match forward.relay(socket).await {
                Err(status) if status.code() != Code::Cancelled => Error::from(status),
                _ => return,
            },
            Err(error) => error,
        };
        eprintln!("orca: {}", printable(&error.to_string()));
    }

    /// Connects to the current target, or to its replacement if it has gone.
    async fn open(&self, port: u16) -> Result<Forward> {
        let deadline = Instant::now() + REPLACEMENT_TIMEOUT;
        loop {
            let target = self.target.lock().await.clone();
            let status = match Forward::open(&target.client, &target.container, port).await {
                Ok(forward) => return Ok(forward),
                Err(status) => status,
            };

            let is_refused =
                matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied | Code::ResourceExhausted);
            if is_refused || Instant::now() > deadline {
                return Err(status.into());
            }
            self.replace(&target, deadline).await?;
        }
    }

    /// Chooses a new target, unless another connection has already replaced the one that has `failed`.
    async fn replace(&self, failed: &Target, deadline: Instant) -> Result<()> {
        let mut current = self.target.lock().await;
        while current.container == failed.container {
            tokio::time::sleep(RETRY_INTERVAL).await;
            match choose(&self.client, &self.name).await {
                Ok(next) if next.container == failed.container => break,
                Ok(next) => {
                    eprintln!("Forwarding new connections to {}", next.name);
                    *current = next;
                }
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_port_is_optional() {
        for (text, local) in [("80", 80), ("8080:80", 8080), (":80", 0)] {
            assert_eq!(parse_ports(text), Ok(Ports { local, remote: 80 }));
        }
        for text in ["", "0", "80:", "1:2:3", "53/udp", "65536"] {
            assert!(parse_ports(text).is_err(), "{text}");
        }
    }
}
