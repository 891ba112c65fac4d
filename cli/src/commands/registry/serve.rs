//! `orca registry serve`: runs a standalone image registry.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::listener::{Admission, FairQueue, Handshakes, Slot, Socket, Stage};
use clap::{Args, Subcommand};
use http::Request;
use registry::server::hosted::{Authenticator, CONCURRENT_HASHES, GC_GRACE_PERIOD, GcPolicy, Principal, Users};
use registry::server::{HttpResponse, Registry, serve_connection};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_rustls::rustls::ServerConfig;

use crate::error::{Error, Result};
use crate::opts::flags::duration;
use crate::rootless::UserDaemon;

/// Interval between garbage collections.
const GC_INTERVAL: Duration = Duration::from_secs(3600);

/// Subcommands of `orca registry`.
#[derive(Debug, Subcommand)]
pub enum RegistryCommand {
    /// Run a registry that images can be pushed to and pulled from
    Serve(ServeArgs),
}

/// Arguments of `orca registry serve`.
#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Directory in which to store repositories [default: /var/lib/orca-registry, or
    /// ~/.local/share/orca-registry without root]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address and port to listen on
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:5000")]
    listen: SocketAddr,
    /// File with the server's TLS certificate, including any intermediate certificates
    #[arg(long, value_name = "FILE", requires = "tlskey")]
    tlscert: Option<PathBuf>,
    /// File with the certificate's private key
    #[arg(long, value_name = "FILE", requires = "tlscert")]
    tlskey: Option<PathBuf>,
    /// Require a password or token from the users in this htpasswd file, which must use bcrypt (`htpasswd -B`)
    #[arg(long, value_name = "FILE")]
    htpasswd: Option<PathBuf>,
    /// Allow anonymous pulls; pushes still require authentication
    #[arg(long, requires = "htpasswd")]
    public: bool,
    /// Delete images that have been untagged for this long, such as 168h (default: keep them available by digest)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delete_untagged: Option<Duration>,
    /// Allow listening on a non-loopback address without TLS or without authentication
    #[arg(long)]
    insecure: bool,
}

/// Runs an `orca registry` subcommand.
pub async fn run(command: RegistryCommand) -> Result<()> {
    match command {
        RegistryCommand::Serve(args) => serve(args).await,
    }
}

fn start_error<E: std::fmt::Display>(action: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error::Local { action, reason: error.to_string() }
}

/// Runs the registry until it receives SIGTERM or SIGINT.
async fn serve(args: ServeArgs) -> Result<()> {
    let is_safe = args.tlscert.is_some() && args.htpasswd.is_some();
    if !args.listen.ip().is_loopback() && !is_safe && !args.insecure {
        let reason = "anyone who can reach the port could read and replace images: specify --tlscert, --tlskey and --htpasswd, or pass --insecure to accept this";
        return Err(Error::Flag { flag: "--listen", value: args.listen.to_string(), reason: reason.into() });
    }

    let tls = match (&args.tlscert, &args.tlskey) {
        (Some(cert), Some(key)) => Some(crate::server_tls::load(cert, key)?.0),
        _ => None,
    };
    let users =
        args.htpasswd.map(|path| Users::read(&path)).transpose().map_err(start_error("read the htpasswd file"))?;
    let gate = users
        .map(|users| Authenticator::new(users, args.public))
        .transpose()
        .map_err(start_error("generate a token signing key"))?;

    let parent = UserDaemon::current().map_or(Path::new("/var/lib"), |user| user.data_home.as_path());
    let data_dir = args.data_dir.unwrap_or_else(|| parent.join("orca-registry"));
    let registry = Registry::open(&data_dir).map_err(|error| format!("{error}; choose another with --data-dir"));
    let registry = Arc::new(registry.map_err(start_error("open the registry's data directory"))?);
    let listener = TcpListener::bind(args.listen).await.map_err(start_error("listen"))?;
    let address = listener.local_addr().map_err(start_error("listen"))?;
    eprintln!("Serving {} at {address}", data_dir.display());

    let mut terminate = signal(SignalKind::terminate()).map_err(start_error("install a signal handler"))?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(start_error("install a signal handler"))?;
    // Raise the soft limit on open files, which is often 1024, because the connection limits are derived from it.
    // Raising it to the hard limit needs no privilege.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
    let handshakes = Handshakes::default();
    let hashing = FairQueue::new(CONCURRENT_HASHES);
    let server = Arc::new(Server { registry: registry.clone(), gate, tls, handshakes, hashing });

    tokio::select! {
        _ = Admission::new("registry").serve(listener, |socket| server.clone().serve(socket)) => {}
        () = collect_garbage(registry, args.delete_untagged) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}

/// Garbage-collects unreferenced blobs, at startup and then every hour.
async fn collect_garbage(registry: Arc<Registry>, untagged: Option<Duration>) {
    loop {
        let sweeping = registry.clone();
        let rules = GcPolicy { grace: GC_GRACE_PERIOD, untagged, now: SystemTime::now() };
        match tokio::task::spawn_blocking(move || sweeping.collect_garbage(rules)).await {
            Ok(Err(error)) => eprintln!("Failed to remove unreferenced blobs: {error}"),
            Ok(Ok(removed)) if removed > 0 => eprintln!("Removed {removed} unreferenced blobs"),
            _ => {}
        }
        tokio::time::sleep(GC_INTERVAL).await;
    }
}

struct Server {
    registry: Arc<Registry>,
    gate: Option<Authenticator>,
    tls: Option<Arc<ServerConfig>>,
    handshakes: Handshakes,
    /// Limits concurrent bcrypt password checks, and shares them fairly among client IP addresses.
    hashing: FairQueue,
}

impl Server {
    async fn serve(self: Arc<Self>, mut socket: Socket) {
        let slot = socket.slot().clone();
        if let Some(config) = &self.tls {
            if let Some(client) = self.handshakes.accept(socket, config.clone()).await {
                self.serve_requests(client, &slot).await;
            }
        } else if socket.has_data().await {
            self.serve_requests(socket, &slot).await;
        }
    }

    async fn serve_requests(&self, stream: impl AsyncRead + AsyncWrite + Unpin, slot: &Slot) {
        slot.enter(Stage::Anonymous);
        serve_connection(stream, |mut request| async move {
            match self.authorize(&mut request, slot).await {
                Ok(stage) => {
                    slot.enter(stage);
                    self.registry.clone().handle(request).await
                }
                Err(response) => {
                    slot.enter(Stage::Anonymous);
                    *response
                }
            }
        })
        .await;
    }

    /// Authenticates a request and returns the connection's new [`Stage`]. If the request must not reach the registry,
    /// `Err` holds the response to send: a rejection, or the token that the client requested.
    async fn authorize<B>(&self, request: &mut Request<B>, slot: &Slot) -> Result<Stage, Box<HttpResponse>> {
        let Some(gate) = &self.gate else { return Ok(Stage::Public) };
        let mut _turn = None;
        if gate.must_hash(request.headers()) {
            slot.enter(Stage::Queued);
            _turn = Some(self.hashing.acquire(slot.peer().ip()).await);
        }
        Ok(match gate.authorize(request, self.tls.is_some()).await? {
            Principal::User => Stage::User,
            Principal::Anonymous => Stage::Public,
        })
    }
}
