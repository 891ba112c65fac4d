//! Stops containers and removes them, together with the resources of their project.

use std::collections::BTreeSet;

use api::control::plan_request::Change;
use api::control::{ListServicesRequest, RemoveStackRequest};
use api::node::{Container, ListVolumesRequest};
use client::projects::{ProjectState, removal};
use futures::future::try_join_all;
use model::STACK_LABEL;
use model::compose_label::PROJECT;
use tonic::{Code, Status};

use crate::containers::converge::WaitStatus;
use crate::containers::graph::ServiceGraph;
use crate::containers::progress::{Baseline, Progress};
use crate::error::{Error, Result};
use crate::lifecycle::{Lifecycle, has_stop_hook};
use crate::report::plan::DryRunStep;
use crate::session::Session;
use crate::{dry_run, networks};

/// The data that `down` removes after the containers.
#[derive(Debug, Default)]
pub struct Data {
    /// The anonymous volumes, as returned by [`removal::anonymous_volumes`].
    pub anonymous_volumes: Vec<String>,
    pub named_volumes: Vec<String>,
    pub images: BTreeSet<String>,
    /// The networks, as returned by [`of_project`](crate::networks::of_project).
    pub networks: Vec<String>,
}

impl Data {
    /// Removes the networks, volumes and images. As in Compose, one that is still in use is reported and kept.
    pub async fn remove(self, session: &Session) -> Result<()> {
        for network in self.networks {
            session.reporter().working("Network", &network, "Removing");
            report_removal(session, "Network", &network, networks::remove_one(session, &network, false).await)?;
        }

        removal::remove_anonymous(session.connection(), self.anonymous_volumes).await?;
        for volume in self.named_volumes {
            session.reporter().working("Volume", &volume, "Removing");
            let removed = client::volumes::remove(session.connection(), volume.clone(), false).await;
            report_removal(session, "Volume", &volume, removed.map(drop))?;
        }

        for image in self.images {
            session.reporter().working("Image", &image, "Removing");
            let removed = client::images::remove(session.connection(), &image, false, &[]).await;
            report_removal(session, "Image", &image, removed.map(drop))?;
        }
        Ok(())
    }

    /// Reports the steps that [`remove`](Self::remove) would take.
    pub fn dry_run(self, session: &Session) {
        session.report_dry_run(self.networks.into_iter().map(|name| DryRunStep::new("Network", name, "Removed")));
        let volumes = self.anonymous_volumes.into_iter().chain(self.named_volumes);
        session.report_dry_run(volumes.map(|volume| DryRunStep::new("Volume", volume, "Removed")));
        session.report_dry_run(self.images.into_iter().map(|image| DryRunStep::new("Image", image, "Removed")));
    }
}

fn report_removal(session: &Session, kind: &str, name: &str, result: Result<(), Status>) -> Result<()> {
    match result {
        Ok(()) => session.reporter().done(kind, name, "Removed"),
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) if status.code() == Code::FailedPrecondition => {
            session.reporter().done(kind, name, "Resource is still in use");
        }
        Err(status) => return Err(status.into()),
    }
    Ok(())
}

/// Stops and removes standalone containers, such as those of `compose run`. With `volumes`, also removes their
/// anonymous volumes.
pub async fn remove_one_offs(
    lifecycle: Lifecycle<'_>,
    one_offs: &[Container],
    volumes: bool,
    progress: &mut Progress,
) -> Result<()> {
    let client = lifecycle.session.connection();
    // A container started with `--rm` may already have been removed.
    let ignore_missing = |result: Result<(), Status>| match result {
        Err(status) if status.code() != Code::NotFound => Err(status),
        _ => Ok(()),
    };
    one_offs.iter().for_each(|container| progress.working(&container.name, "Stopping"));

    let removals = one_offs.iter().map(|container| async move {
        ignore_missing(client::containers::stop(client, container.id.clone(), lifecycle.timeout, None).await)?;
        ignore_missing(client::containers::remove(client, container.id.clone(), true, volumes).await)
    });

    try_join_all(removals).await?;
    for Container { name, .. } in one_offs {
        progress.done(name, "Stopped");
        progress.working(name, "Removing");
        progress.done(name, "Removed");
    }
    Ok(())
}

/// Stops and removes the deployed services among `keys`, dependents first, and waits until their containers are gone.
/// The `declared` dependencies take precedence over the deployed ones.
pub async fn remove_services(
    lifecycle: Lifecycle<'_>,
    view: &ProjectState,
    declared: ServiceGraph,
    keys: &[String],
    progress: &mut Progress,
) -> Result<()> {
    let Some(request) = removal_request(lifecycle.project, view, keys) else { return Ok(()) };
    let deployed = ServiceGraph::deployed(view);
    let graph = declared.merged_with(deployed.clone());
    let client = lifecycle.session.connection();
    let remove = || client::services::remove_stack(client, &request.stack, request.services.clone());

    // A removal stops containers too, but it takes no timeout, knows only the deployed dependencies, may limit hooks,
    // and deletes their errors.
    let has_new_dependency =
        |key: &String| (&graph.needs(key) - &deployed.needs(key)).iter().any(|it| deployed.contains(it));
    let stops_first = lifecycle.timeout.is_some()
        || !graph.is_covered_by(&deployed) && request.services.iter().any(has_new_dependency)
        || view.tasks_of_keys(keys).any(has_stop_hook);
    let stopped = if stops_first { lifecycle.stop(&graph, keys, progress).await } else { Ok(()) };
    let requested = match stopped {
        Ok(()) => remove().await.map_err(Error::from),
        Err(error) => Err(error),
    };

    let since = match requested {
        // On a full disk, the daemon makes room for the request only once nothing fills the disk any more.
        Err(Error::Request(status))
            if status.code() == Code::ResourceExhausted && !api::overload::is_refusal(&status) =>
        {
            lifecycle.stop_on_node(&graph, keys).await?;
            remove().await?
        }
        requested => requested?,
    };
    wait_until_gone(lifecycle, view, &request.services, since, progress).await
}

/// Returns the request that removes the deployed services among `keys` and their `pre_start` steps, or `None` if there
/// are none. A request without services would remove the whole project.
fn removal_request(project: &str, view: &ProjectState, keys: &[String]) -> Option<RemoveStackRequest> {
    let specs = view.services.iter().map(|service| &service.spec);
    let selected = specs.filter(|spec| keys.iter().any(|key| key == spec.key() || key == spec.owner()));
    let services: Vec<String> = selected.map(|spec| spec.key().to_owned()).collect();
    (!services.is_empty()).then(|| RemoveStackRequest { stack: project.to_owned(), services })
}

/// Reports the steps that [`remove_one_offs`] and [`remove_services`] would take.
pub async fn dry_run_containers(
    lifecycle: Lifecycle<'_>,
    view: &ProjectState,
    keys: &[String],
    one_offs: &[Container],
) -> Result<()> {
    let session = lifecycle.session;
    session.report_dry_run(one_offs.iter().map(|container| DryRunStep::new("Container", &container.name, "Removed")));
    if let Some(request) = removal_request(lifecycle.project, view, keys) {
        session.report_dry_run(dry_run::steps(session, Change::RemoveStack(request)).await?);
    }
    Ok(())
}

/// Shows progress until these services are removed and the node no longer lists their containers. If the project has no
/// services left, also waits until the managers have removed its networks.
///
/// `before` is a snapshot from before the removal request, and `since` is the state version that includes the request.
pub async fn wait_until_gone(
    lifecycle: Lifecycle<'_>,
    before: &ProjectState,
    keys: &[String],
    since: u64,
    progress: &mut Progress,
) -> Result<()> {
    let baseline = Baseline::new(before, keys);
    let gone = lifecycle.wait(since, |view| {
        baseline.report(view, &[], progress);
        let is_left = keys.iter().any(|key| view.service(key).is_some_and(|service| service.removing));
        if is_left || view.services.is_empty() && view.networks > 0 { WaitStatus::Pending } else { WaitStatus::Reached }
    });
    gone.await?;
    let services: Vec<String> = keys.iter().filter_map(|key| Some(before.service(key)?.id.to_string())).collect();
    let is_removed =
        |container: &Container| container.task.as_ref().is_some_and(|task| services.contains(&task.service));
    Ok(removal::wait_while_listed(lifecycle.session.connection(), lifecycle.project, is_removed).await?)
}

/// Returns the names of the existing volumes that `down --volumes` removes: those that `file` declares, except external
/// ones. Without a file, returns the volumes that were created for the project.
///
/// A stack that is deployed from the same file has volumes with the same names. Those are reported and kept, also if
/// the stack did not create them.
pub async fn named_volumes(
    session: &Session,
    project: &str,
    file: Option<&compose_spec::Project>,
) -> Result<Vec<String>> {
    let declares = |file: &compose_spec::Project, name: &str| {
        file.volumes.values().any(|volume| {
            volume.get("name").and_then(|node| node.as_str()) == Some(name)
                && volume.get("external").and_then(|node| node.as_bool()) != Some(true)
        })
    };

    let mut volumes = session.node().list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    volumes.retain(|volume| match file {
        Some(file) => declares(file, &volume.name),
        None => volume.labels.get(PROJECT).is_some_and(|owner| owner == project),
    });

    // A node has no record of who uses a plugin's volume on other nodes. Only managers can list the swarm's services.
    let mut services = Vec::new();
    if volumes.iter().any(|volume| volume.driver != model::LOCAL_DRIVER) {
        let mut swarm = session.connection().for_swarm();
        services = swarm.control.services(ListServicesRequest::default()).await.unwrap_or_default();
    }
    let is_mounted = |name: &str| services.iter().any(|it| it.spec.is_swarm() && it.spec.mounts_volume(name));

    let mut names = Vec::new();
    for volume in volumes {
        match volume.labels.get(STACK_LABEL) {
            Some(stack) => session.reporter().done("Volume", &volume.name, &format!("Kept for the stack {stack}")),
            None if volume.has_service_data || is_mounted(&volume.name) => {
                session.reporter().done("Volume", &volume.name, "Kept for a stack or service");
            }
            None => names.push(volume.name),
        }
    }
    Ok(names)
}
