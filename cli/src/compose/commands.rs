//! Compose commands that operate on a project's existing containers: `pause`, `unpause`, `kill`, `top`, `stats`,
//! `port`, `events`, `attach`, `wait` and `volumes`.

use api::node::{
    AttachStart, Container, KillContainerRequest, ListVolumesRequest, PauseContainerRequest, UnpauseContainerRequest,
    WaitCondition, WaitContainerRequest,
};
use api::types::ContainerPhase;
use clap::Args;
use serde_json::json;

use super::project::ProjectArgs;
use super::{create, down, dry_run, ps};
use crate::client::{Client, DaemonTarget};
use crate::container::attach::{self, DetachKeysArgs, SigProxyArgs};
use crate::container::{events, misc, stats};
use crate::error::{Error, Result};
use crate::output::format::{self, Format};
use crate::output::progress;
use crate::output::table;
use crate::volume;

/// Arguments of commands that take only a list of services.
#[derive(Debug, Args)]
pub struct ServiceNames {
    /// Service names (default: all)
    services: Vec<String>,
}

/// Arguments of `orca compose kill`.
#[derive(Debug, Args)]
pub struct KillArgs {
    /// Signal to send to the containers
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    /// Remove containers for services not defined in the Compose file
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true)]
    remove_orphans: bool,
    /// Services to kill (default: all)
    services: Vec<String>,
}

/// Arguments of `orca compose stats`.
#[derive(Debug, Args)]
pub struct StatsArgs {
    #[command(flatten)]
    show: stats::DisplayArgs,
    /// Service name (default: all)
    service: Option<String>,
}

/// Selects one container of a service.
#[derive(Debug, Args)]
pub struct ContainerSelector {
    /// Index of the container if the service has multiple replicas
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "NUMBER")]
    index: u32,
}

/// Arguments of `orca compose port`.
#[derive(Debug, Args)]
pub struct PortArgs {
    #[command(flatten)]
    one: ContainerSelector,
    /// Protocol of the port: tcp or udp
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp"])]
    protocol: String,
    /// Service name
    service: String,
    /// Port inside the container
    #[arg(value_name = "PRIVATE_PORT")]
    private_port: u16,
}

/// Arguments of `orca compose events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Output events as a stream of JSON objects
    #[arg(long)]
    json: bool,
    /// Show all events created since this time
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Services to show events for (default: all)
    services: Vec<String>,
}

/// Arguments of `orca compose attach`.
#[derive(Debug, Args)]
pub struct AttachArgs {
    #[command(flatten)]
    keys: DetachKeysArgs,
    #[command(flatten)]
    one: ContainerSelector,
    /// Do not attach standard input
    #[arg(long)]
    no_stdin: bool,
    #[command(flatten)]
    proxy: SigProxyArgs,
    /// Service name
    service: String,
}

/// Arguments of `orca compose wait`.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Stop and remove the project when the first container exits
    #[arg(long)]
    down_project: bool,
    /// Services to wait for
    #[arg(required = true)]
    services: Vec<String>,
}

/// Arguments of `orca compose volumes`.
#[derive(Debug, Args)]
pub struct VolumesArgs {
    /// Only display volume names
    #[arg(short, long)]
    quiet: bool,
    /// Format the output: table or json
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Services whose volumes to list (default: all)
    services: Vec<String>,
}

/// Connects to the daemon and returns the client and the running containers of these services.
async fn running_containers(
    host: &DaemonTarget,
    project: &ProjectArgs,
    services: &[String],
) -> Result<(Client, Vec<Container>)> {
    let mut client = Client::connect(host).await?;
    let containers = ps::containers_of_services(&mut client, project, services, false).await?;
    Ok((client, containers))
}

fn phase(container: &Container) -> ContainerPhase {
    container.status.as_ref().map_or(ContainerPhase::Created, |status| status.phase())
}

/// Applies `action` to each container, and prints the status `done` or the error for each. A dry run only prints the
/// steps.
async fn for_each_container<F>(
    host: &DaemonTarget,
    client: &mut Client,
    containers: Vec<Container>,
    done: &'static str,
    mut action: F,
) -> Result<()>
where
    F: AsyncFnMut(&mut Client, String) -> Result<()>,
{
    if host.dry_run {
        dry_run::print(
            containers.into_iter().map(|container| dry_run::DryRunStep::new("Container", container.name, done)),
        );
        return Ok(());
    }
    let mut failures = 0;
    for container in containers {
        match action(client, container.id).await {
            Ok(()) => progress::done("Container", &container.name, done),
            Err(error) => {
                failures += 1;
                eprintln!("orca: {}: {error}", container.name);
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}

/// Pauses the containers of services.
pub async fn pause(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let (mut client, mut containers) = running_containers(host, project, &args.services).await?;
    containers.retain(|container| phase(container) == ContainerPhase::Running && !ps::is_one_off(container));
    for_each_container(host, &mut client, containers, "Paused", async |client, container| {
        client.node.pause_container(PauseContainerRequest { container }).await?;
        Ok(())
    })
    .await
}

/// Unpauses the containers of services.
pub async fn unpause(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let (mut client, mut containers) = running_containers(host, project, &args.services).await?;
    containers.retain(|container| phase(container) == ContainerPhase::Paused && !ps::is_one_off(container));
    for_each_container(host, &mut client, containers, "Unpaused", async |client, container| {
        client.node.unpause_container(UnpauseContainerRequest { container }).await?;
        Ok(())
    })
    .await
}

/// Sends a signal to the containers of services.
pub async fn kill(host: &DaemonTarget, project: &ProjectArgs, args: KillArgs) -> Result<()> {
    let (mut client, mut containers) = running_containers(host, project, &args.services).await?;
    if args.services.is_empty() {
        project.retain_declared(&mut containers)?;
    }
    if args.remove_orphans {
        let loaded = project.load_all_profiles()?;
        match host.dry_run {
            true => create::dry_run_orphans(&mut client, &loaded, true).await?,
            false => create::handle_orphans(&mut client, &loaded, true).await?,
        }
    }
    if containers.is_empty() {
        eprintln!("No container to kill");
    }
    for_each_container(host, &mut client, containers, "Killed", async |client, container| {
        let signal = args.signal.clone();
        client.node.kill_container(KillContainerRequest { container, signal }).await?;
        Ok(())
    })
    .await
}

/// Prints the processes running in the containers of services.
pub async fn top(host: &DaemonTarget, project: &ProjectArgs, args: ServiceNames) -> Result<()> {
    let (mut client, containers) = running_containers(host, project, &args.services).await?;
    let mut all: Vec<Vec<String>> = Vec::new();
    for container in containers {
        let prefix = vec![ps::service(&container).to_owned(), ps::replica_index(&container).to_string()];
        let mut rows = misc::processes(&mut client, container.id, Vec::new()).await?.into_iter();
        let titles = rows.next().unwrap_or_default();
        if all.is_empty() {
            all.push([vec!["SERVICE".into(), "#".into()], titles].concat());
        }
        all.extend(rows.map(|row| [prefix.clone(), row].concat()));
    }
    format::write(&table::render_rows(&all))
}

/// Shows the resource usage of the containers of services.
pub async fn stats(host: &DaemonTarget, project: &ProjectArgs, args: StatsArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let only: Vec<String> = args.service.into_iter().collect();
    let containers = ps::containers_of_services(&mut client, project, &only, args.show.all).await?;
    if containers.is_empty() {
        return Ok(());
    }
    stats::follow(&mut client, containers.into_iter().map(|container| container.id).collect(), &args.show).await
}

/// Prints the host address on which a service's port is published.
pub async fn port(host: &DaemonTarget, project: &ProjectArgs, args: PortArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let container =
        ps::containers_of_service(&mut client, project, &args.service, args.one.index, false).await?.swap_remove(0);
    let all = misc::format_ports(&container, Some(&format!("{}/{}", args.private_port, args.protocol)))?;
    // As in Compose, print only the first binding.
    format::write(all.split_inclusive('\n').next().unwrap_or_default())
}

/// Attaches the terminal to a service's container.
pub async fn attach(host: &DaemonTarget, project: &ProjectArgs, args: AttachArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let container =
        ps::containers_of_service(&mut client, project, &args.service, args.one.index, false).await?.swap_remove(0);
    let start = AttachStart { container: container.id.clone(), stdin: !args.no_stdin, ..AttachStart::default() };
    attach::attach_to(&mut client, &container, start, &args.keys, args.proxy.sig_proxy).await
}

/// Prints the events of a project's containers.
pub async fn events(host: &DaemonTarget, project: &ProjectArgs, args: EventsArgs) -> Result<()> {
    let name = project.name()?;
    let filters = ["type=container".to_owned(), format!("label=com.docker.compose.project={name}")];
    let request = events::request(args.since.as_deref(), args.until.as_deref(), &filters)?;
    let mut client = Client::connect(host).await?;
    let mut stream = client.node.events(request).await?.into_inner();
    while let Some(mut event) = stream.message().await? {
        let service = event.attributes.get("com.docker.compose.service").cloned().unwrap_or_default();
        let is_one_off = event.attributes.get(ps::ONE_OFF_LABEL).is_some_and(|value| value == "True");
        if is_one_off || !args.services.is_empty() && !args.services.contains(&service) {
            continue;
        }
        // As in Compose, hide the internal Compose labels.
        event.attributes.retain(|key, _| !key.starts_with("com.docker.compose."));
        format::write(&if args.json { compose_json(&event, &service) } else { events::format_line(&event) })?;
    }
    Ok(())
}

fn compose_json(event: &api::node::Event, service: &str) -> String {
    let time = model::Timestamp(event.at).to_rfc3339();
    let value = json!({
        "action": event.action,
        "attributes": event.attributes,
        "id": event.id,
        "service": service,
        "time": time,
        "type": event.r#type,
    });
    format!("{value}\n")
}

/// Waits for the containers of services to exit, and returns the exit code of the first to exit.
pub async fn wait(host: &DaemonTarget, project: &ProjectArgs, args: WaitArgs) -> Result<()> {
    let (client, mut containers) = running_containers(host, project, &args.services).await?;
    containers.retain(|container| !ps::is_step(container));
    if containers.is_empty() {
        return Err(Error::NotConverged(format!("no running containers for {}", args.services.join(", "))));
    }
    if host.dry_run {
        return match args.down_project {
            true => down::down(host, project, down::DownArgs::with_orphans()).await,
            false => Ok(()),
        };
    }
    let mut waits = tokio::task::JoinSet::new();
    for container in containers {
        let mut node = client.node.clone();
        let wait = WaitContainerRequest { container: container.id, condition: WaitCondition::NotRunning.into() };
        waits.spawn(async move { (container.name, node.wait_container(wait).await) });
    }
    let mut first = None;
    while let Some(Ok((name, reply))) = waits.join_next().await {
        let code = reply?.into_inner().exit_code;
        let _ = format::write(&format!("container {name:?} exited with status code {code}\n"));
        first.get_or_insert(code);
        if args.down_project {
            down::down(host, project, down::DownArgs::with_orphans()).await?;
            break;
        }
    }
    attach::exit_result(first)
}

/// Lists a project's volumes.
pub async fn volumes(host: &DaemonTarget, project: &ProjectArgs, args: VolumesArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let labels = [("com.docker.compose.project".to_owned(), project.name()?)].into();
    let mut volumes = client.node.list_volumes(ListVolumesRequest { labels, size: false }).await?.into_inner().volumes;
    if !args.services.is_empty() {
        let used = ps::containers_of_services(&mut client, project, &args.services, true).await?;
        let names: Vec<&str> = used.iter().flat_map(|c| &c.mounts).map(|mount| mount.name.as_str()).collect();
        volumes.retain(|volume| names.contains(&volume.name.as_str()));
    }
    // `--quiet` takes precedence over `--format`.
    let format = if args.quiet { Format::Table } else { args.format };
    volume::print(volumes, &format, args.quiet)
}
