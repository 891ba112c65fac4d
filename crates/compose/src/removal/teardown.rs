//! Determines what `down` removes from a project, and removes it.

use std::collections::BTreeSet;

use api::node::{Container, ListImagesRequest};
use client::projects::{ProjectState, containers, removal};
use model::compose_label;

use super::orphans::Orphans;
use crate::containers::graph::ServiceGraph;
use crate::containers::progress::Progress;
use crate::containers::selection::Selection;
use crate::down::{self, Data};
use crate::error::Result;
use crate::foreign::{Action, ForeignReplicas};
use crate::lifecycle::Lifecycle;
use crate::networks;
use crate::session::Session;

/// What to remove in addition to the selected services and the networks.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Whether to remove named and anonymous volumes.
    pub volumes: bool,
    /// Whether to remove one-off containers, and services that the Compose files do not define.
    pub remove_orphans: bool,
    /// The images to remove, if any.
    pub images: Option<Images>,
}

/// The images to remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Images {
    /// Only the images that were built for the project.
    Local,
    /// All images that the services use.
    All,
}

/// A planned removal. Its steps are separate, so that the caller can shut down providers between them.
pub struct Teardown<'a> {
    lifecycle: Lifecycle<'a>,
    options: Options,
    view: ProjectState,
    graph: ServiceGraph,
    services: Vec<String>,
    one_offs: Vec<Container>,
    foreign: ForeignReplicas,
    data: Data,
}

impl<'a> Teardown<'a> {
    /// Finds the containers and data to remove, without changing anything.
    pub async fn plan(lifecycle: Lifecycle<'a>, target: Selection<'_>, options: Options) -> Result<Self> {
        let session = lifecycle.session;
        let file = target.file;
        let (view, containers) = session.state_with_containers(target.name).await?;
        let (services, one_offs) = containers_to_remove(target, &view, &containers, options.remove_orphans);
        let foreign = ForeignReplicas::select(&containers, |key| {
            let is_orphan = file.is_some_and(|file| file.any_service(key).is_none());
            target.selects(key) || services.iter().any(|service| service == key) || options.remove_orphans && is_orphan
        });

        let networks = networks::of_project(session, target.name, file).await?;
        let mut data = Data { networks, ..Data::default() };
        if options.volumes {
            let is_removed = |it: &&Container| {
                !containers::is_one_off(it) && services.iter().any(|key| key == containers::service(it))
            };
            let removed: Vec<&Container> = containers.iter().filter(is_removed).chain(&foreign.0).collect();
            data.anonymous_volumes = removal::anonymous_volumes(session.connection(), &removed).await?;
            data.named_volumes = down::named_volumes(session, target.name, file).await?;
        }

        if let Some(which) = options.images {
            data.images = images_to_remove(session, target, &containers, which, options.remove_orphans).await?;
        }

        let has_data = !data.named_volumes.is_empty() || !data.networks.is_empty();
        if file.is_none() && view.services.is_empty() && containers.is_empty() && !has_data {
            session.reporter().warn(&format!("No resource found to remove for project {:?}.", target.name));
        }

        Ok(Self { lifecycle, options, graph: target.graph(&view), view, services, one_offs, foreign, data })
    }

    /// Returns the snapshot of the project from before the removal.
    pub fn view(&self) -> &ProjectState {
        &self.view
    }

    /// Reports the containers that would be removed, and returns the data that would be removed after them.
    pub async fn dry_run(self) -> Result<Data> {
        let Self { lifecycle, view, services, one_offs, foreign, mut data, .. } = self;
        foreign.apply(lifecycle, Action::Remove, true).await?;
        down::dry_run_containers(lifecycle, &view, &services, &one_offs).await?;

        // The remaining services would keep the networks in use.
        data.networks.retain(|_| view.services.iter().all(|it| services.iter().any(|key| key == it.spec.owner())));
        Ok(data)
    }

    /// Removes the one-off containers. Call this first, because they may use the services' resources.
    pub async fn remove_one_offs(&self) -> Result<()> {
        let mut progress = Progress::new(self.lifecycle.session);
        down::remove_one_offs(self.lifecycle, &self.one_offs, self.options.volumes, &mut progress).await
    }

    /// Removes the services, dependents first, and returns the data that is left to remove.
    pub async fn remove_services(self) -> Result<Data> {
        self.foreign.apply(self.lifecycle, Action::Remove, false).await?;

        let mut progress = Progress::new(self.lifecycle.session);
        down::remove_services(self.lifecycle, &self.view, self.graph, &self.services, &mut progress).await?;
        Ok(self.data)
    }
}

/// Returns the keys of the services to remove, and the one-off containers to remove.
fn containers_to_remove(
    target: Selection<'_>,
    view: &ProjectState,
    containers: &[Container],
    remove_orphans: bool,
) -> (Vec<String>, Vec<Container>) {
    let mut services = target.graph(view).with_dependents(target.named).keys(&[]);
    // A service without containers exists only in the managers, where it would keep its networks alive.
    let empty = view.services.iter().filter(|service| target.named.is_empty() && !service.has_containers());
    services.extend(empty.map(|service| service.spec.key().to_owned()));
    if !remove_orphans {
        return (services, Vec::new());
    }

    let orphans = target.file.map(|file| Orphans::find(file, view, containers)).unwrap_or_default();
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
    session: &Session,
    target: Selection<'_>,
    containers: &[Container],
    which: Images,
    remove_orphans: bool,
) -> Result<BTreeSet<String>> {
    let is_selected = |service: &str| target.selects(service);
    let mut images = BTreeSet::new();
    match target.file {
        Some(file) => {
            let services = file.services().filter(|it| is_selected(it.name) && it.node.get("provider").is_none());
            let services = services.filter(|service| service.image().is_none() || which == Images::All);
            images.extend(services.map(|service| file.image_name(service)));
        }
        None => {
            let used = containers.iter().filter(|it| which == Images::All && is_selected(containers::service(it)));
            images.extend(used.filter_map(|container| Some(container.spec.as_ref()?.image.clone())));
        }
    }

    for image in session.node().list_images(ListImagesRequest::default()).await?.into_inner().images {
        let labels = docker_types::convert::image_labels(&image);
        let service = labels
            .get(compose_label::SERVICE)
            .filter(|_| labels.get(compose_label::PROJECT).is_some_and(|it| it == target.name));
        let is_listed = image.references.iter().any(|name| images.contains(name.trim_end_matches(":latest")));
        if service.is_some_and(|service| remove_orphans || is_selected(service)) && !is_listed {
            images.extend(image.references.into_iter().next());
        }
    }
    Ok(images)
}
