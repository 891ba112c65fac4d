//! Daemon startup, serving and shutdown.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::pods::CniDirs;
use agent::server::{ImagesService, NodeParts, NodeService};
use agent::{Agent, AgentConfig};
use builder::BuilderService;
use image::Unpacker;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::Routes;
use tonic::transport::Server;

use crate::audit::{Recorder, name_containers};
use crate::clients::ApiServer;
use crate::config::Config;
use crate::error::{Error, Result, failed};
use crate::grpc::Servers;
use crate::metrics::Metrics;
use crate::node::{self, ClusterNode, NodeConfig, SwarmApi, damage};
use crate::reexec::SelfExec;
use crate::reload::{self, ConfigSource};
use crate::socket::{Access, listen};
use crate::tcp::serve_users;
use crate::upgrade::{self, DaemonApi, Handover, Staged, Trial};
use crate::{demo_image, sd_notify, start_reserve};

/// What the process does once it has stopped serving.
enum Ending {
    /// It exits with this code.
    Exit(u8),
    /// It switches to the binary at `next`, which replaces its own at `program`.
    Upgrade { next: PathBuf, program: PathBuf, handover: Handover },
    /// It fails its trial, because it did not rejoin the cluster for this reason.
    NotRejoined(String),
}

/// Runs the daemon until a signal, `system stop` or `system reset` ends it, and returns its exit code. After an upgrade
/// request, replaces this process with the new binary. After a signal, containers, ports and DNS keep working.
///
/// Requires root, which may be that of [`crate::rootless::enter`].
/// Sets the process's umask and file limit, installs signal handlers and starts a Tokio runtime.
///
/// # Errors
/// Fails if a component cannot start, or if one of the API servers exits.
pub fn run(config: Config, source: Arc<dyn ConfigSource>) -> Result<u8> {
    // Set the umask to 022 instead of inheriting it. With a umask of 0, any user could connect to a socket between its
    // bind(2) and chmod(2). With 077, non-root users in a container could not access its root directory.
    rustix::process::umask(rustix::fs::Mode::WGRP | rustix::fs::Mode::WOTH);
    crate::rootless::drop_unneeded_profile();
    sys::crash::install_handlers();
    agent::open_files::raise();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(worker_threads()).enable_all().build();
    let runtime = runtime.map_err(failed("run"))?;
    let data_dir = config.data_dir.clone();
    damage::check(&data_dir)?;

    let handover = Handover::receive();
    match runtime.block_on(serve(config, source, handover)).map_err(|error| damage::explain(&data_dir, error))? {
        Ending::Exit(code) => Ok(code),
        Ending::Upgrade { next, program, handover } => Err(upgrade::trampoline::exec(&next, &program, &handover)),
        Ending::NotRejoined(reason) => Err(failed("rejoin its cluster")(reason)),
    }
}

/// Returns the number of runtime threads: a quarter of the CPUs, from 2 to 16. Each thread costs idle memory, and Raft,
/// TLS handshakes and planning have their own threads.
fn worker_threads() -> usize {
    (std::thread::available_parallelism().map_or(0, usize::from) / 4).clamp(2, 16)
}

/// Serves until shutdown. After an upgrade request, returns the binary to switch to.
async fn serve(config: Config, source: Arc<dyn ConfigSource>, handover: Handover) -> Result<Ending> {
    let Config {
        data_dir,
        run_dir,
        networks,
        logging,
        registries,
        runtimes,
        users,
        rootless,
        cdi,
        cri,
        default_ulimits,
        cgroup_parent,
        labels,
        generic,
        remote,
        metrics,
        addresses,
        feature_level,
        has_demo,
        auto_prune,
        safe_mode,
    } = config;
    let Handover { unlock_key, trial } = handover;
    let feature_level = trial.map_or(feature_level, |trial| trial.feature_level.min(feature_level));

    // From here on, signals trigger a graceful shutdown, even during startup.
    let mut signals = ShutdownSignals::new()?;
    let hangups = signal(SignalKind::hangup()).map_err(Error::Signals)?;
    upgrade::reap()?;
    // Before the agent writes anything, so that the release that wrote the data can start again.
    for dir in [data_dir.clone(), data_dir.join(manager::raft::projects::DIR)] {
        manager::raft::store::check_readable(&dir, None).map_err(failed("start"))?;
    }

    create_run_dir(&run_dir)?;
    let listening = remote.iter().flat_map(|remote| remote.addresses.iter().copied()).chain(metrics).collect();
    let program = executable_path()?;
    let manager_socket = run_dir.join("manager.sock");
    // Adopt existing containers first, because they do not need a manager.
    let channels = node::Channels::new(&manager_socket, &data_dir);
    let (api_sockets, container_sockets) = mpsc::channel(1);
    let agent_config = AgentConfig {
        data_dir: data_dir.clone(),
        run_dir: run_dir.clone(),
        managers: channels.managers.subscribe(),
        session: channels.status.clone(),
        unpacker: Unpacker::Child(program.clone()),
        programs: SelfExec::shared,
        networks,
        logging,
        runtimes,
        users,
        rootless,
        cdi,
        default_ulimits,
        cgroup_parent,
        registries,
        labels,
        generic,
        api_sockets,
        safe_mode,
        project_log: node::project_log(&data_dir),
    };

    if cri.is_some() {
        // This comes before the agent, which would deny the traffic of pods if it turned forwarding on.
        net::nft::forward_for_others().map_err(failed("forward the traffic of pods"))?;
    }

    start_reserve::release_if_full(&data_dir);
    let agent = Agent::start(agent_config).await.map_err(failed("start its agent"))?;
    start_reserve::refill(&data_dir);

    let cluster = ClusterNode::start(NodeConfig {
        local_id: agent.local_id(),
        data_dir: data_dir.clone(),
        socket: manager_socket.clone(),
        channels,
        images: agent.peer_image_server(),
        image_store: Arc::clone(&agent.node().images),
        volumes: agent.volume_mover(),
        networks: Arc::clone(&agent.node().networks),
        containers: agent.node().containers.clone(),
        description: agent.node().description.clone(),
        addresses,
        feature_level,
        safe_mode,
        proxies: agent.node().image_sources.registries().settings().proxies.clone(),
    })
    .await?;
    tokio::spawn(cluster.protect_ports(listening));
    if trial.is_none() {
        tokio::spawn(cluster.refuse_downgrade_after_switch());
    }
    if let Some(key) = unlock_key
        && let Err(error) = cluster.unlock(&key).await
    {
        tracing::warn!(reason = error.message(), "failed to unlock the manager after the upgrade");
    }

    reload::spawn(Arc::clone(&source), Arc::clone(agent.node()), agent.current_id(), hangups);
    let _monitoring = crate::conditions::spawn(&agent, cluster.clone(), &data_dir, auto_prune && !safe_mode);
    let tcp = match &remote {
        Some(remote) => Some(remote.bind(agent.node()).await),
        None => None,
    };
    let collector = Metrics::new(Arc::clone(agent.node()), data_dir.clone(), cluster.clone());
    if let Some(address) = metrics {
        collector.clone().serve(address).await;
    }
    let mut servers = Servers::default();
    let dispatcher = Server::builder().layer(cluster.manager_layer()).add_routes(Routes::default());
    let incoming = UnixListenerStream::new(listen(&manager_socket, Access::Root)?);
    servers.spawn("serve its agent", dispatcher.serve_with_incoming_shutdown(incoming, servers.stopped()));

    let projects = Server::builder().layer(cluster.projects_layer()).add_routes(Routes::default());
    let incoming = UnixListenerStream::new(listen(&run_dir.join(agent::managers::PROJECTS_SOCKET), Access::Root)?);
    servers.spawn("serve its agent", projects.serve_with_incoming_shutdown(incoming, servers.stopped()));

    if let Some(cni) = cri {
        serve_kubelet(&agent, cni, &run_dir, &mut servers).await?;
    }

    if has_demo {
        let images = Arc::clone(&agent.node().images);
        let program = program.clone();
        // A full disk must not prevent the node from running its existing containers.
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || demo_image::ensure(&images, &program)).await {
            tracing::error!(%error, "failed to import the built-in demo image");
        }
    }

    crate::rootless::protect_keeper(&run_dir);

    let reset = Arc::new(Notify::new());
    let socket = run_dir.join("orca.sock");
    // In a user namespace, the number of the group `orca` would stand for a group of the containers.
    let access = if rootless.is_some() { Access::Root } else { Access::Group };
    let pipe_listener = listen(&api::exec_fastpath::broker_socket_path(&socket), access)?;
    let listener = listen(&socket, access)?;
    let node = node_service(&agent, data_dir.clone(), Arc::clone(&reset));
    tokio::spawn(node.pipe_broker().serve(pipe_listener));
    let (upgrade_tx, mut upgrade_rx) = mpsc::channel(1);
    let audit = Recorder::new(&data_dir);
    let daemon_api =
        DaemonApi::new(program.clone(), collector, upgrade_tx, trial.is_some(), audit.clone(), remote, source);
    let proxied_routes =
        Routes::new(node.files_server()).add_service(node.networks_server()).add_service(node.backups_server());
    let proxied_routes = proxied_routes.add_service(node.orders_server());
    let images = ImagesService::new(Arc::clone(agent.node()));
    let builder = BuilderService::new(images.clone()).into_server();
    let proxied_routes = proxied_routes.add_service(images.clone().into_server()).add_service(builder.clone());
    let proxied_routes = proxied_routes.add_service(node.clone().into_server()).add_service(daemon_api.server());
    let proxied_routes = name_containers(proxied_routes, &agent.node().containers);
    agent.set_tunnel_services(crate::long_status::shorten_all(proxied_routes));
    let services = Routes::new(SwarmApi::server(cluster.clone()))
        .add_service(daemon_api.server())
        .add_service(node.files_server())
        .add_service(node.networks_server())
        .add_service(node.into_server())
        .add_service(builder)
        .add_service(images.into_server());
    let services = name_containers(services, &agent.node().containers);
    let registries = agent.node().image_sources.registries().clone();
    let router = cluster.client_router(services, audit.clone());
    let _alerting = crate::alerts::spawn(cluster.clone(), &router, agent.node().conditions.subscribe());
    let clients = ApiServer::start(router, registries, &data_dir, &mut servers)?;
    servers.spawn_listener(clients.clone().serve_containers(container_sockets));
    servers.spawn_listener(clients.clone().serve_local(listener));
    match tcp {
        Some(tcp) => servers.spawn_listener(tcp.serve(clients, cluster.manager_services(), audit)),
        None => servers.spawn_listener(serve_users(Arc::clone(agent.node()), cluster.clone(), clients, audit)),
    }
    crate::rootless::set_serving(&run_dir, true);
    tracing::info!(run_dir = %run_dir.display(), "ready");
    let mut ending = Ending::Exit(0);
    tokio::select! {
        () = signals.wait() => tracing::info!("shutting down; containers keep running"),
        () = reset.notified() => {
            agent.clean_up();
            start_reserve::remove(&data_dir);
            crate::rootless::release(&run_dir);
            crate::rootless::forget(&data_dir, &socket);
            tracing::info!("shutting down after a reset");
            ending = Ending::Exit(sd_notify::final_exit_code());
        }
        () = daemon_api.node_stop().requested() => {
            agent.end_boot();
            daemon_api.node_stop().run(agent.node(), &cluster).await;
            crate::rootless::release(&run_dir);
            ending = Ending::Exit(sd_notify::final_exit_code());
        }
        Some(Staged { path, is_rolling }) = upgrade_rx.recv() => {
            let trial = Some(Trial { feature_level, must_rejoin: is_rolling });
            ending = Ending::Upgrade { next: path, program, handover: Handover { unlock_key: None, trial } };
        }
        Err(reason) = announce_ready(&cluster, &data_dir, trial) => ending = Ending::NotRejoined(reason),
        error = servers.failure() => return Err(error),
    }
    crate::rootless::set_serving(&run_dir, false);

    // Stop the agent first, which closes its session with the manager. The session's open streams would otherwise block
    // the server shutdown.
    if let Err(error) = agent.shutdown().await {
        tracing::error!(%error, "the agent failed to save its latest state; containers will still be adopted on the next start");
    }
    cluster.shutdown().await;
    servers.shutdown().await;

    if let Ending::Upgrade { handover, .. } = &mut ending {
        handover.unlock_key = cluster.last_unlock_key().await;
    }
    Ok(ending)
}

/// Serves the Container Runtime Interface on a socket that only root can open.
async fn serve_kubelet(agent: &Agent, cni: CniDirs, run_dir: &Path, servers: &mut Servers) -> Result<()> {
    let action = "serve the kubelet";
    let (routes, streams) = cri::start(Arc::clone(agent.node()), cni).await.map_err(failed(action))?;
    let incoming = UnixListenerStream::new(listen(&run_dir.join(cri::SOCKET), Access::Root)?);

    servers
        .spawn(action, Server::builder().add_routes(routes).serve_with_incoming_shutdown(incoming, servers.stopped()));
    servers.spawn_listener(streams);
    Ok(())
}

/// Notifies the service manager or the trampoline that the daemon is ready.
async fn announce_ready(
    cluster: &ClusterNode,
    data_dir: &Path,
    trial: Option<Trial>,
) -> std::result::Result<(), String> {
    match trial {
        Some(trial) => {
            if trial.must_rejoin {
                cluster.wait_until_rejoined().await?;
            }
            sd_notify::ready();
            node::formats::record(data_dir);
        }
        None => {
            node::formats::record(data_dir);
            cluster.wait_for_cluster().await;
            sd_notify::ready();
        }
    }
    Ok(())
}

/// Returns the path that this binary was started from. The file at that path may have been replaced since.
fn executable_path() -> Result<PathBuf> {
    let program = std::env::current_exe().map_err(failed("find its own executable"))?;
    let name = program.as_os_str().to_string_lossy();
    // The kernel appends this suffix to the path of a file that was replaced (proc(5)).
    Ok(name.strip_suffix(" (deleted)").map_or_else(|| program.clone(), PathBuf::from))
}

fn node_service(agent: &Agent, data_dir: PathBuf, shutdown: Arc<Notify>) -> NodeService {
    NodeService::new(NodeParts {
        node: Arc::clone(agent.node()),
        id: agent.current_id(),
        data_dir,
        shutdown,
        apply_changes: builder::dockerfile::apply_changes,
    })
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

/// The signals that shut down the daemon.
struct ShutdownSignals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl ShutdownSignals {
    fn new() -> Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(Error::Signals)?,
            interrupt: signal(SignalKind::interrupt()).map_err(Error::Signals)?,
        })
    }

    async fn wait(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
