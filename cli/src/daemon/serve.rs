//! Daemon startup, serving and shutdown.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::service::{ImagesService, NodeParts, NodeService};
use agent::{Agent, AgentConfig, BRIDGE_SUBNET, Logging, UsernsConfig};
use builder::BuilderService;
use futures::TryStreamExt;
use image::Unpacker;
use registry::Settings;
use shim::SealedBinary;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::Routes;
use tonic::transport::Server;

use super::cluster::{self, AddressFlags, ClusterNode, SwarmApi};
use super::metrics::Metrics;
use super::reexec::SelfExec;
use super::socket::{Access, listen};
use super::tcp::TcpConfig;
use super::upgrade::{self, DaemonApi};
use super::{demo_image, sd_notify};
use crate::error::{Error, Result};

pub(super) fn failed<E: std::fmt::Display>(action: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error::Start { action, reason: error.to_string() }
}

/// The configuration of a daemon.
pub struct Options {
    /// The default logging configuration for containers.
    pub logging: Logging,
    /// The image registry settings.
    pub registries: Settings,
    /// Additional OCI runtimes, by name.
    pub runtimes: BTreeMap<String, PathBuf>,
    /// The user namespace remapping for containers.
    pub users: Option<UsernsConfig>,
    /// The CDI specification directories. `None` selects the default directories.
    pub cdi: Option<Vec<PathBuf>>,
    /// The node's engine labels.
    pub labels: BTreeMap<String, String>,
    /// The generic resources that services can request.
    pub generic: BTreeMap<String, u64>,
    /// The TCP listener for remote clients.
    pub remote: Option<TcpConfig>,
    /// The address of the Prometheus metrics endpoint.
    pub metrics: Option<SocketAddr>,
    /// The addresses that the node uses in a cluster.
    pub addresses: AddressFlags,
    /// The highest feature level that this node's manager supports.
    pub feature_level: u32,
    /// Whether to import the `orca/demo` image.
    pub has_demo: bool,
}

/// A new binary that is to replace this daemon.
pub struct PendingUpgrade {
    /// The path of the new binary.
    pub next: PathBuf,
    /// The path of the running daemon's binary, which the new binary replaces.
    pub program: PathBuf,
}

/// Runs the daemon until it is stopped by a signal, a reset or an upgrade. After an upgrade request, returns the binary
/// to switch to. Containers, published ports and DNS keep working after the daemon exits.
pub async fn serve(data_dir: PathBuf, run_dir: PathBuf, options: Options) -> Result<Option<PendingUpgrade>> {
    let Options {
        logging,
        registries,
        runtimes,
        users,
        cdi,
        labels,
        generic,
        remote,
        metrics,
        addresses,
        feature_level,
        has_demo,
    } = options;
    // From here on, signals trigger a graceful shutdown, even during startup.
    let mut signals = ShutdownSignals::new()?;
    upgrade::reap()?;
    create_run_dir(&run_dir)?;
    let remote = match remote {
        Some(remote) => Some(remote.bind().await?),
        None => None,
    };
    let program = executable_path()?;
    let manager_socket = run_dir.join("manager.sock");
    // Adopt existing containers first, because they do not need a manager.
    let (managers, status, channels) = cluster::channels(&manager_socket, &data_dir);
    let agent = start_agent(
        (&data_dir, &run_dir),
        channels,
        &program,
        logging,
        runtimes,
        (users, cdi, registries),
        (labels, generic),
    )
    .await?;
    let peer_images = agent.peer_image_server();
    let channels = (managers, status);
    let cluster = ClusterNode::start(
        agent.local_id(),
        &data_dir,
        manager_socket.clone(),
        channels,
        peer_images,
        (addresses, feature_level),
    )
    .await?;
    if let Some(address) = metrics {
        Metrics::new(Arc::clone(agent.node()), data_dir.clone(), cluster.clone()).serve(address).await?;
    }
    let (stop, stopped) = watch::channel(());
    let dispatcher = Server::builder().layer(cluster.manager_layer()).add_routes(Routes::default());
    let incoming = UnixListenerStream::new(listen(&manager_socket, Access::Root)?);
    let dispatcher = tokio::spawn(dispatcher.serve_with_incoming_shutdown(incoming, wait_for_stop(stopped.clone())));

    if has_demo {
        let (images, program) = (Arc::clone(&agent.node().images), program.clone());
        // A full disk must not prevent the node from running its existing containers.
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || demo_image::ensure(&images, &program)).await {
            tracing::error!(%error, "failed to import the built-in demo image");
        }
    }

    let reset = Arc::new(Notify::new());
    let socket = run_dir.join("orca.sock");
    let pipe_listener = listen(&agent::exec_fastpath::broker_socket_path(&socket), Access::Group)?;
    let incoming = UnixListenerStream::new(listen(&socket, Access::Group)?);
    let incoming = incoming.inspect_ok(api::client::grow_socket_buffers);
    let node = node_service(&agent, data_dir, Arc::clone(&reset));
    tokio::spawn(node.pipe_broker().serve(pipe_listener));
    let (upgrade_tx, mut upgrade_rx) = mpsc::channel(1);
    let daemon_api = DaemonApi::new(program.clone(), cluster.clone(), upgrade_tx);
    let proxied_routes = Routes::new(node.files_server()).add_service(node.networks_server());
    let images = ImagesService::new(Arc::clone(agent.node()));
    let proxied_routes = proxied_routes.add_service(images.clone().into_server());
    agent.set_tunnel_services(proxied_routes.add_service(node.clone().into_server()).add_service(daemon_api.server()));
    let services = Routes::new(SwarmApi::server(cluster.clone()))
        .add_service(daemon_api.server())
        .add_service(node.files_server())
        .add_service(node.networks_server())
        .add_service(node.into_server())
        .add_service(BuilderService::new(images.clone()).into_server())
        .add_service(images.into_server());
    let router = cluster.client_layer(services);
    let commands = server().layer(router.clone()).add_routes(Routes::default());
    let mut api = tokio::spawn(commands.serve_with_incoming_shutdown(incoming, wait_for_stop(stopped.clone())));
    let mut remote = tokio::spawn(async move {
        match remote {
            Some(remote) => {
                let serving = server().layer(router).add_routes(Routes::default());
                serving.serve_with_incoming_shutdown(remote.accept(), wait_for_stop(stopped)).await
            }
            None => {
                wait_for_stop(stopped).await;
                Ok(())
            }
        }
    });
    tracing::info!(run_dir = %run_dir.display(), "ready");
    sd_notify::ready();
    let mut successor = None;
    tokio::select! {
        () = signals.wait() => tracing::info!("shutting down; containers keep running"),
        () = reset.notified() => {
            agent.clean_up();
            tracing::info!("shutting down after a reset");
        }
        Some(next) = upgrade_rx.recv() => successor = Some(PendingUpgrade { next, program }),
        result = &mut api => return Err(server_error(result)),
        result = &mut remote => return Err(server_error(result)),
    }
    // Stop the agent first. It closes its session with the manager, whose open streams would otherwise block the server
    // shutdown.
    if let Err(error) = agent.shutdown().await {
        tracing::error!(%error, "the agent failed to save its latest state; containers will still be adopted on the next start");
    }
    cluster.shutdown().await;
    drop(stop);
    let _ =
        tokio::time::timeout(std::time::Duration::from_secs(2), async { tokio::join!(dispatcher, api, remote) }).await;
    Ok(successor)
}

/// Returns the path that this binary was started from. The file at that path may have been replaced since.
fn executable_path() -> Result<PathBuf> {
    let program = std::env::current_exe().map_err(failed("find its own executable"))?;
    let name = program.as_os_str().to_string_lossy();
    // The kernel appends this suffix to the path of a file that was replaced (proc(5)).
    Ok(name.strip_suffix(" (deleted)").map_or_else(|| program.clone(), PathBuf::from))
}

pub(super) fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(api::client::STREAM_WINDOW)
        .initial_connection_window_size(api::client::CONNECTION_WINDOW)
        .max_frame_size(api::client::FRAME_MAX)
        // Detect clients whose machine is down, and cancel their pending requests.
        .http2_keepalive_interval(Some(std::time::Duration::from_secs(60)))
}

async fn start_agent(
    (data_dir, run_dir): (&Path, &Path),
    channels: cluster::AgentChannels,
    program: &Path,
    logging: Logging,
    runtimes: BTreeMap<String, PathBuf>,
    (users, cdi, registries): (Option<UsernsConfig>, Option<Vec<PathBuf>>, Settings),
    (labels, generic): (BTreeMap<String, String>, BTreeMap<String, u64>),
) -> Result<Agent> {
    let sealed = SealedBinary::from_current_exe().map_err(failed("copy its executable into memory"))?;
    let config = AgentConfig {
        data_dir: data_dir.into(),
        run_dir: run_dir.into(),
        managers: channels.managers,
        session: channels.status,
        unpacker: Unpacker::Child(program.into()),
        programs: Arc::new(SelfExec::new(sealed)),
        bridge_subnet: BRIDGE_SUBNET.parse().map_err(failed("parse the subnet of the default bridge network"))?,
        logging,
        runtimes,
        users,
        cdi,
        registries,
        labels,
        generic,
    };
    Agent::start(config).await.map_err(failed("start its agent"))
}

fn node_service(agent: &Agent, data_dir: PathBuf, shutdown: Arc<Notify>) -> NodeService {
    NodeService::new(NodeParts {
        node: Arc::clone(agent.node()),
        id: agent.current_id(),
        description: agent.description().clone(),
        data_dir,
        shutdown,
        apply_change: builder::dockerfile::apply_change,
    })
}

fn server_error(result: Result<Result<(), tonic::transport::Error>, tokio::task::JoinError>) -> Error {
    let reason = match result {
        Ok(Ok(())) => "the server exited".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    Error::Start { action: "serve its clients", reason }
}

/// Creates the run directory. Other users may traverse it to reach the socket, and each file in it has its own
/// permissions.
fn create_run_dir(path: &Path) -> Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o711).create(path).map_err(|source| Error::File {
        action: "create",
        path: path.into(),
        source,
    })
}

async fn wait_for_stop(mut stopped: watch::Receiver<()>) {
    // The sender never sends a value. Dropping it is the stop signal.
    while stopped.changed().await.is_ok() {}
}

/// The signals that shut down the daemon.
struct ShutdownSignals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl ShutdownSignals {
    fn new() -> Result<Self> {
        let error = |source| Error::Terminal { action: "watch for signals", source };
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(error)?,
            interrupt: signal(SignalKind::interrupt()).map_err(error)?,
        })
    }

    async fn wait(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
