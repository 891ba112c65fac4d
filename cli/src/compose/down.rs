//! `orca compose down`: stops the application, dependents first, and removes its resources.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::RemoveStackRequest;
use api::control::plan_request::Change;
use api::node::{
    Container, ListVolumesRequest, RemoveContainerRequest, RemoveImageRequest, RemoveVolumeRequest,
    StopContainerRequest,
};
use clap::{Args, ValueEnum};

use super::dry_run::{self, DryRunStep};
use super::project::{LoadMode, ProjectArgs};
use super::state::StateWatch;
use super::{create, lifecycle, name_conflict, provider, ps};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::options;
use crate::output::progress::{self, Progress};

/// Arguments of `orca down`.
#[derive(Debug, Default, Args)]
pub struct DownArgs {
    /// Also remove named and anonymous volumes (their data is lost)
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// Also remove services not defined in the Compose file, and containers created by `compose run`
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true)]
    remove_orphans: bool,
    /// Remove images used by services: "local" for images without a custom name, or "all"
    #[arg(long, value_name = "TYPE", value_enum, hide_possible_values = true)]
    rmi: Option<RemoveImages>,
    /// Seconds to wait after the stop signal before sending SIGKILL
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Services to remove (default: all)
    services: Vec<String>,
}

impl DownArgs {
    /// Returns arguments that remove the entire project, including orphans.
    pub fn with_orphans() -> Self {
        Self { remove_orphans: true, ..Self::default() }
    }
}

/// The images that `--rmi` removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RemoveImages {
    /// Only images that were built for the project and have no custom name
    Local,
    /// All images used by the services
    All,
}

/// Stops and removes the application.
pub async fn down(host: &DaemonTarget, project: &ProjectArgs, args: DownArgs) -> Result<()> {
    let name = project.name()?;
    let mut client = Client::connect(host).await?;
    // With `-p`, there may be no Compose file.
    if let Ok(loaded) = project.load_all_profiles() {
        name_conflict::check(&mut client, &loaded).await?;
    }
    let mut split = provider::split(project, &args.services)?;
    let services = match split.only_providers {
        true => Vec::new(),
        false => services_to_remove(&mut client, project, &name, &args, &split.container_services).await?,
    };
    let images = match args.rmi {
        Some(which) => images_to_remove(&mut client, project, &name, &services, &args.services, which).await?,
        None => BTreeSet::new(),
    };
    let anonymous = match args.volumes {
        true => anonymous_volumes(&mut client, &name, &services).await?,
        false => Vec::new(),
    };
    if host.dry_run {
        return print_dry_run(&mut client, &name, &args, services, anonymous, images, &split).await;
    }
    if args.remove_orphans {
        remove_one_offs(&mut client, &name, &services, &args).await?;
    }
    if args.services.is_empty() {
        split.shut_down_dependent_providers(&mut client, provider::ProviderAction::Down).await?;
    }
    if !services.is_empty() {
        if let Some(timeout) = args.timeout {
            lifecycle::stop_in_order(&mut client, &name, &services, Some(Duration::from_secs(timeout))).await?;
        }
        let request = RemoveStackRequest { stack: name.clone(), services: services.clone() };
        let reply = client.control.remove_stack(request).await?.into_inner();
        wait(&mut client, &name, &services, reply.version).await?;
        wait_for_containers(&mut client, &name, &services).await?;
    }
    split.shut_down_providers(provider::ProviderAction::Down, false).await?;
    remove_anonymous(&mut client, anonymous).await?;
    if args.volumes && args.services.is_empty() {
        remove_volumes(&mut client, &name).await?;
    }
    remove_images(&mut client, images).await
}

/// Prints what [`down`] would do.
async fn print_dry_run(
    client: &mut Client,
    project: &str,
    args: &DownArgs,
    services: Vec<String>,
    anonymous: Vec<String>,
    images: BTreeSet<String>,
    split: &provider::ServiceSplit,
) -> Result<()> {
    if args.remove_orphans {
        let found = one_offs(client, project, &services).await?.into_iter();
        dry_run::print(found.map(|container| DryRunStep::new("Container", container.name, "Removed")));
    }
    if !services.is_empty() {
        let request = RemoveStackRequest { stack: project.to_owned(), services };
        dry_run::print(dry_run::plan(client, Change::RemoveStack(request)).await?);
    }
    split.shut_down_providers(provider::ProviderAction::Down, true).await?;
    let mut removed = anonymous;
    if args.volumes && args.services.is_empty() {
        removed.extend(project_volumes(client, project).await?.into_iter().map(|volume| volume.name));
    }
    dry_run::print(removed.into_iter().map(|volume| DryRunStep::new("Volume", volume, "Removed")));
    dry_run::print(images.into_iter().map(|image| DryRunStep::new("Image", image, "Removed")));
    Ok(())
}

async fn one_offs(client: &mut Client, project: &str, keys: &[String]) -> Result<Vec<Container>> {
    let mut containers = ps::containers(client, project, &[], true).await?;
    containers.retain(|container| ps::is_one_off(container) && belongs_to(container, keys));
    Ok(containers)
}

/// Removes the containers created by `compose run`. They are removed first because they may use the services'
/// resources.
async fn remove_one_offs(client: &mut Client, project: &str, keys: &[String], args: &DownArgs) -> Result<()> {
    for container in one_offs(client, project, keys).await? {
        let timeout = args.timeout.map(|seconds| seconds.saturating_mul(1_000_000_000));
        let stop = StopContainerRequest { container: container.id.clone(), timeout, signal: None };
        let remove = RemoveContainerRequest { container: container.id, force: true, volumes: args.volumes };
        for done in
            [client.node.stop_container(stop).await.map(drop), client.node.remove_container(remove).await.map(drop)]
        {
            // A container started with `--rm` may already have been removed.
            match done {
                Err(status) if status.code() != tonic::Code::NotFound => return Err(status.into()),
                _ => {}
            }
        }
        progress::done("Container", &container.name, "Removed");
    }
    Ok(())
}

fn belongs_to(container: &Container, keys: &[String]) -> bool {
    keys.iter().any(|key| key == ps::service(container))
}

/// Returns the anonymous volumes of these services' containers. Call this before removing the containers.
pub async fn anonymous_volumes(client: &mut Client, project: &str, keys: &[String]) -> Result<Vec<String>> {
    let containers = ps::containers(client, project, &[], true).await?;
    let ids: BTreeSet<&str> = containers
        .iter()
        .filter(|container| belongs_to(container, keys) && !ps::is_one_off(container))
        .map(|container| container.id.as_str())
        .collect();
    let volumes = client.node.list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let anonymous = volumes.into_iter().filter(|volume| volume.anonymous);
    let anonymous = anonymous.filter(|volume| volume.used_by.iter().any(|user| ids.contains(user.as_str())));
    Ok(anonymous.map(|volume| volume.name).collect())
}

/// Removes the anonymous volumes of deleted containers. As with `rm -v`, volumes that other containers use are kept.
pub async fn remove_anonymous(client: &mut Client, volumes: Vec<String>) -> Result<()> {
    for volume in volumes {
        match client.node.remove_volume(RemoveVolumeRequest { volume, force: true }).await {
            Err(status) if status.code() != tonic::Code::FailedPrecondition => return Err(status.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the images to remove. Names come from the Compose file, which also covers services that are already down, or
/// from the containers if there is no file.
async fn images_to_remove(
    client: &mut Client,
    project: &ProjectArgs,
    name: &str,
    keys: &[String],
    named: &[String],
    which: RemoveImages,
) -> Result<BTreeSet<String>> {
    let mut images = BTreeSet::new();
    if project.has_file()? {
        let mut selected = [keys, named].concat();
        if named.is_empty() {
            // Services of inactive profiles are included only if this command removes them.
            let active = project
                .load_with(LoadMode { no_consistency: true, inspect_only: true, ..LoadMode::default() })?
                .project;
            selected.extend(active.services().map(|service| service.name.to_owned()));
        }
        let project = project.load_all_profiles()?.project;
        for service in project.all_services() {
            if !selected.iter().any(|key| key == service.name) || service.node.get("provider").is_some() {
                continue;
            }
            match service.image() {
                Some(image) if which == RemoveImages::All => drop(images.insert(image.to_owned())),
                Some(_) => {}
                None => drop(images.insert(project.image_name(service))),
            }
        }
        return Ok(images);
    }
    for container in ps::containers(client, name, &[], true).await? {
        let image = container.spec.as_ref().map(|spec| spec.image.clone()).unwrap_or_default();
        let is_local =
            ['-', '_'].iter().any(|separator| image == format!("{name}{separator}{}", ps::service(&container)));
        if belongs_to(&container, keys) && (is_local || which == RemoveImages::All) {
            images.insert(image);
        }
    }
    Ok(images)
}

async fn remove_images(client: &mut Client, images: BTreeSet<String>) -> Result<()> {
    for image in images {
        let request = RemoveImageRequest { image: image.clone(), force: false, platform: None };
        match client.node.remove_image(request).await {
            Ok(_) => progress::done("Image", &image, "Removed"),
            Err(status) if status.code() == tonic::Code::NotFound => {}
            Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                options::warn(&format!("image {image} was not removed: {}", status.message()));
            }
            Err(status) => return Err(status.into()),
        }
    }
    Ok(())
}

/// Returns the keys of the services to remove: the named services, or else those in the Compose file. Without a file,
/// or with `--remove-orphans`, the default is all deployed services.
async fn services_to_remove(
    client: &mut Client,
    project: &ProjectArgs,
    name: &str,
    args: &DownArgs,
    named: &[String],
) -> Result<Vec<String>> {
    let request = api::control::ListServicesRequest { stack: Some(name.to_owned()) };
    let reply = client.control.list_services(request).await?.into_inner();
    // `pre_start` steps are removed with the service that owns them.
    let running: BTreeSet<String> =
        reply.services.into_iter().filter_map(|service| create::owner(service.spec?)).collect();
    let running: Vec<String> = running.into_iter().collect();
    if !named.is_empty() {
        // A service that is already removed is not an error.
        let (deployed, removed): (Vec<&String>, Vec<&String>) = named.iter().partition(|key| running.contains(key));
        project.require_services(removed.into_iter())?;
        return Ok(deployed.into_iter().cloned().collect());
    }
    if args.remove_orphans || !project.has_file()? {
        return Ok(running);
    }
    let known = project.load_all_profiles()?.all_services();
    let (kept, orphans): (Vec<String>, Vec<String>) = running.into_iter().partition(|key| known.contains(key));
    if !orphans.is_empty() {
        let names = orphans.join(", ");
        options::warn(&format!(
            "services {names} are not in the Compose file and were left running; use --remove-orphans to remove them"
        ));
    }
    Ok(kept)
}

pub async fn wait(client: &mut Client, stack: &str, keys: &[String], since: u64) -> Result<()> {
    let mut watch = StateWatch::open(client, stack).await?;
    let mut progress = Progress::new();
    loop {
        let view = watch.next().await?;
        let named =
            |service: &model::Service| keys.iter().any(|key| key == service.spec.key() || key == service.spec.owner());
        let is_selected = |id| view.services.iter().any(|service| service.id == id && named(service));
        let tasks: Vec<model::Task> = view.tasks.iter().filter(|task| is_selected(task.service)).cloned().collect();
        progress.update(&tasks, &view.waiting);
        let removed = !view.services.iter().any(named);
        let all_removed = removed && (!view.services.is_empty() || view.networks == 0);
        if view.version >= since && all_removed {
            progress.finish();
            return Ok(());
        }
    }
}

/// How long to wait for a stopped container to be removed. Deleting its files can be slow.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the containers of these services are removed. A task disappears when its process exits, but the
/// container's files and volumes are released slightly later.
pub async fn wait_for_containers(client: &mut Client, project: &str, keys: &[String]) -> Result<()> {
    let deadline = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
    loop {
        let left = ps::containers(client, project, &[], true).await?;
        let left: Vec<String> = left
            .iter()
            .filter(|container| belongs_to(container, keys) && !ps::is_one_off(container))
            .map(|container| container.name.clone())
            .collect();
        if left.is_empty() {
            return Ok(());
        }
        if tokio::time::Instant::now() > deadline {
            let names = left.join(", ");
            return Err(Error::NotConverged(format!(
                "containers {names} have stopped but are not removed yet; see the daemon's log"
            )));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn project_volumes(client: &mut Client, project: &str) -> Result<Vec<api::node::Volume>> {
    let labels = [("com.docker.compose.project".to_owned(), project.to_owned())].into();
    Ok(client.node.list_volumes(ListVolumesRequest { labels, size: false }).await?.into_inner().volumes)
}

async fn remove_volumes(client: &mut Client, project: &str) -> Result<()> {
    for volume in project_volumes(client, project).await? {
        let request = RemoveVolumeRequest { volume: volume.name.clone(), force: false };
        client.node.remove_volume(request).await?;
        progress::done("Volume", &volume.name, "Removed");
    }
    Ok(())
}
