//! `orca compose down`: stops the application, dependents first, and removes its resources.

use std::collections::BTreeSet;
use std::time::Duration;

use api::node::{Container, ListImagesRequest};
use clap::{Args, ValueEnum};
use client::projects::{ProjectState, containers, removal};
use compose::Progress;
use compose::down::{self, Data};
use compose::foreign::{Action, ForeignReplicas};
use compose::lifecycle::Lifecycle;
use compose::orphans::Orphans;
use model::compose_label;

use super::project::ProjectArgs;
use super::provider::{self, ProviderAction};
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{options, reporter};

/// Arguments of `orca down`.
#[derive(Debug, Default, Args)]
pub struct DownArgs {
    /// Also remove named and anonymous volumes (their data is lost)
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// Also remove services not defined in the Compose file, and containers created by `compose run`
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true)]
    remove_orphans: bool,
    /// Remove images used by services: "local" for images that were built for the project, or "all"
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
    /// Only images that were built for the project
    Local,
    /// All images used by the services
    All,
}

/// Stops and removes the application.
pub async fn down(host: &DaemonTarget, project: &ProjectArgs, args: DownArgs) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let file = target.file.as_ref();
    // Ask for confirmation even if `-p` names the project, because a remote Compose file determines which images and
    // volumes are removed.
    if let Some(file) = file.filter(|_| args.rmi.is_some() || args.volumes) {
        file.confirm()?;
    }

    let mut providers = provider::selected(&target)?;
    let mut client = Client::connect(host).await?;
    let session = reporter::session(&client);
    if let Some(file) = file {
        compose::name_conflict::check(&session, &file.project, file.is_remote()).await?;
    }

    let lifecycle =
        Lifecycle { session: &session, project: &target.name, timeout: args.timeout.map(Duration::from_secs) };
    let (view, containers) = session.state_with_containers(&target.name).await?;
    let (services, one_offs) = containers_to_remove(&target, &view, &containers, args.remove_orphans);
    let foreign = ForeignReplicas::select(&containers, |key| {
        let is_orphan = file.is_some_and(|file| file.project.any_service(key).is_none());
        target.selects(key) || services.iter().any(|service| service == key) || args.remove_orphans && is_orphan
    });
    let networks = compose::networks::of_project(&session, &target.name, file.map(|file| &file.project)).await?;
    let mut data = Data { networks, ..Data::default() };
    if args.volumes {
        let is_removed =
            |it: &&Container| !containers::is_one_off(it) && services.iter().any(|key| key == containers::service(it));
        let removed: Vec<&Container> = containers.iter().filter(is_removed).chain(&foreign.0).collect();
        data.anonymous_volumes = removal::anonymous_volumes(session.connection(), &removed).await?;
        data.named_volumes = down::named_volumes(&session, &target.name, file.map(|file| &file.project)).await?;
    }

    if let Some(which) = args.rmi {
        data.images = images_to_remove(&mut client, &target, &containers, which, args.remove_orphans).await?;
    }

    let has_data = !data.named_volumes.is_empty() || !data.networks.is_empty();
    if file.is_none() && view.services.is_empty() && containers.is_empty() && !has_data {
        options::warn(&format!("No resource found to remove for project {:?}.", target.name));
    }

    if host.dry_run {
        foreign.apply(lifecycle, Action::Remove, true).await?;
        down::dry_run_containers(lifecycle, &view, &services, &one_offs).await?;
        providers.shut_down_providers(ProviderAction::Down, true).await?;
        // The remaining services would keep the networks in use.
        data.networks.retain(|_| view.services.iter().all(|it| services.iter().any(|key| key == it.spec.owner())));
        data.dry_run(&session);
        return Ok(());
    }

    // One-off containers go first, because they may use the services' resources.
    down::remove_one_offs(lifecycle, &one_offs, args.volumes, &mut Progress::new(&session)).await?;
    if target.named.is_empty() {
        providers.shut_down_dependent_providers(lifecycle, &target.graph(&view), ProviderAction::Down).await?;
    }

    foreign.apply(lifecycle, Action::Remove, false).await?;
    down::remove_services(lifecycle, &view, &services, &mut Progress::new(&session)).await?;
    providers.shut_down_providers(ProviderAction::Down, false).await?;
    Ok(data.remove(&session).await?)
}

/// Returns the keys of the services to remove, and the one-off containers to remove.
fn containers_to_remove(
    target: &Target,
    view: &ProjectState,
    containers: &[Container],
    remove_orphans: bool,
) -> (Vec<String>, Vec<Container>) {
    let mut services = target.graph(view).with_dependents(&target.named).keys(&[]);
    // A service without containers exists only in the managers, where it would keep its networks alive.
    let empty = view.services.iter().filter(|service| target.named.is_empty() && !service.wants_containers());
    services.extend(empty.map(|service| service.spec.key().to_owned()));
    if !remove_orphans {
        return (services, Vec::new());
    }

    let orphans = target.file.as_ref().map(|file| Orphans::find(&file.project, view, containers)).unwrap_or_default();
    services.extend(orphans.services);
    let is_removed = |container: &&Container| {
        let service = containers::service(container);
        target.named.is_empty() || services.iter().any(|key| key == service) || orphans.one_offs.contains(container)
    };
    let one_offs = containers.iter().filter(|it| containers::is_one_off(it)).filter(is_removed).cloned().collect();
    (services, one_offs)
}

/// Returns the names of the images that `--rmi` removes. Without a Compose file, the containers show which images the
/// services use.
async fn images_to_remove(
    client: &mut Client,
    target: &Target,
    containers: &[Container],
    which: RemoveImages,
    remove_orphans: bool,
) -> Result<BTreeSet<String>> {
    let is_selected = |service: &str| target.selects(service);
    let mut images = BTreeSet::new();
    match &target.file {
        Some(file) => {
            let services =
                file.project.services().filter(|it| is_selected(it.name) && it.node.get("provider").is_none());
            let services = services.filter(|service| service.image().is_none() || which == RemoveImages::All);
            images.extend(services.map(|service| file.project.image_name(service)));
        }
        None => {
            let used =
                containers.iter().filter(|it| which == RemoveImages::All && is_selected(containers::service(it)));
            images.extend(used.filter_map(|container| Some(container.spec.as_ref()?.image.clone())));
        }
    }

    for image in client.node.list_images(ListImagesRequest::default()).await?.into_inner().images {
        let labels = docker_types::convert::image_labels(&image);
        let service =
            labels.get(compose_label::SERVICE).filter(|_| labels.get(compose_label::PROJECT) == Some(&target.name));
        let is_listed = image.references.iter().any(|name| images.contains(name.trim_end_matches(":latest")));
        if service.is_some_and(|service| remove_orphans || is_selected(service)) && !is_listed {
            images.extend(image.references.into_iter().next());
        }
    }
    Ok(images)
}
