//! Stops an application, dependents first, and removes its resources.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ListServicesRequest, RemoveStackRequest};
use api::node::{
    Container, ListVolumesRequest, RemoveContainerRequest, RemoveImageRequest, RemoveVolumeRequest,
    StopContainerRequest,
};

use crate::error::{Error, Result};
use crate::plan::DryRunStep;
use crate::session::Session;
use crate::state::StateWatch;
use crate::{containers, dry_run, lifecycle};

/// The parts of a project to remove.
///
/// Call [`remove_one_offs`](Self::remove_one_offs), [`remove_services`](Self::remove_services) and
/// [`remove_data`](Self::remove_data) in that order. The steps are separate so that the caller can shut down provider
/// services between them.
#[derive(Debug)]
pub struct Removal {
    /// The name of the project.
    pub project: String,
    /// The keys of the deployed services to remove.
    pub services: Vec<String>,
    /// Whether to remove the containers that `compose run` created for these services.
    pub one_offs: bool,
    /// Whether to remove the anonymous volumes of those one-off containers.
    pub one_off_volumes: bool,
    /// The anonymous volumes to remove, as returned by [`anonymous_volumes`]. Leave empty to keep them.
    pub anonymous_volumes: Vec<String>,
    /// Whether to remove all named volumes of the project.
    pub named_volumes: bool,
    pub images: BTreeSet<String>,
    /// The time between the stop signal and SIGKILL. `None` uses each container's grace period.
    pub timeout: Option<Duration>,
}

impl Removal {
    /// Removes the containers created by `compose run`, if `one_offs` is set. Call this first, because those containers
    /// may use the services' resources.
    pub async fn remove_one_offs(&self, session: &Session) -> Result<()> {
        for container in self.find_one_offs(session).await? {
            let timeout = self.timeout.map(|timeout| u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX));
            let stop = StopContainerRequest { container: container.id.clone(), timeout, signal: None };
            let remove = RemoveContainerRequest { container: container.id, force: true, volumes: self.one_off_volumes };
            for done in [
                session.node().stop_container(stop).await.map(drop),
                session.node().remove_container(remove).await.map(drop),
            ] {
                // A container started with `--rm` may already have been removed.
                match done {
                    Err(status) if status.code() != tonic::Code::NotFound => return Err(status.into()),
                    _ => {}
                }
            }
            session.reporter().done("Container", &container.name, "Removed");
        }
        Ok(())
    }

    /// Removes the services, and waits until their containers are gone.
    pub async fn remove_services(&self, session: &Session) -> Result<()> {
        if self.services.is_empty() {
            return Ok(());
        }
        if self.timeout.is_some() {
            lifecycle::stop_in_order(session, &self.project, &self.services, self.timeout).await?;
        }
        remove_services(session, &self.project, &self.services).await
    }

    /// Removes the selected volumes and images. An image that is still in use only causes a warning.
    pub async fn remove_data(self, session: &Session) -> Result<()> {
        remove_anonymous(session, self.anonymous_volumes).await?;
        if self.named_volumes {
            remove_volumes(session, &self.project).await?;
        }
        remove_images(session, self.images).await
    }

    /// Reports the steps that removing the one-off containers and the services would take.
    pub async fn dry_run_containers(&self, session: &Session) -> Result<()> {
        let found = self.find_one_offs(session).await?.into_iter();
        session.report_dry_run(found.map(|container| DryRunStep::new("Container", container.name, "Removed")));
        if !self.services.is_empty() {
            let request = RemoveStackRequest { stack: self.project.clone(), services: self.services.clone() };
            session.report_dry_run(dry_run::steps(session, Change::RemoveStack(request)).await?);
        }
        Ok(())
    }

    /// Reports the steps that [`remove_data`](Self::remove_data) would take.
    pub async fn dry_run_data(self, session: &Session) -> Result<()> {
        let mut removed = self.anonymous_volumes;
        if self.named_volumes {
            removed.extend(project_volumes(session, &self.project).await?.into_iter().map(|volume| volume.name));
        }
        session.report_dry_run(removed.into_iter().map(|volume| DryRunStep::new("Volume", volume, "Removed")));
        session.report_dry_run(self.images.into_iter().map(|image| DryRunStep::new("Image", image, "Removed")));
        Ok(())
    }

    async fn find_one_offs(&self, session: &Session) -> Result<Vec<Container>> {
        if !self.one_offs {
            return Ok(Vec::new());
        }
        let mut found = containers::list(session, &self.project, &[], true).await?;
        found.retain(|container| containers::is_one_off(container) && belongs_to(container, &self.services));
        Ok(found)
    }
}

/// Returns the sorted keys of a project's deployed services. A `pre_start` hook is reported under the key of the
/// service that owns it.
pub async fn deployed_services(session: &Session, project: &str) -> Result<Vec<String>> {
    let request = ListServicesRequest { stack: Some(project.to_owned()) };
    let reply = session.control().list_services(request).await?.into_inner();
    let keys: BTreeSet<String> = reply.services.into_iter().filter_map(|service| owner(service.spec?)).collect();
    Ok(keys.into_iter().collect())
}

/// Removes the services with these keys, and waits until their containers are gone. `keys` must not be empty, because
/// the managers would then remove the whole project.
pub async fn remove_services(session: &Session, project: &str, keys: &[String]) -> Result<()> {
    let request = RemoveStackRequest { stack: project.to_owned(), services: keys.to_vec() };
    let version = session.control().remove_stack(request).await?.into_inner().version;
    wait_until_gone(session, project, keys, version).await?;
    wait_for_containers(session, project, keys).await
}

/// Returns the service's key in the Compose file. For a `pre_start` hook, returns the key of the service that owns the
/// hook.
pub(crate) fn owner(spec: api::types::ServiceSpec) -> Option<String> {
    spec.step_of.or(spec.stack.map(|member| member.key))
}

fn belongs_to(container: &Container, keys: &[String]) -> bool {
    keys.iter().any(|key| key == containers::service(container))
}

/// Returns the anonymous volumes of these services' containers. Call this before removing the containers.
pub async fn anonymous_volumes(session: &Session, project: &str, keys: &[String]) -> Result<Vec<String>> {
    let containers = containers::list(session, project, &[], true).await?;
    let ids: BTreeSet<&str> = containers
        .iter()
        .filter(|container| belongs_to(container, keys) && !containers::is_one_off(container))
        .map(|container| container.id.as_str())
        .collect();
    let volumes = session.node().list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let anonymous = volumes.into_iter().filter(|volume| volume.anonymous);
    let anonymous = anonymous.filter(|volume| volume.used_by.iter().any(|user| ids.contains(user.as_str())));
    Ok(anonymous.map(|volume| volume.name).collect())
}

/// Removes the anonymous volumes of deleted containers. As with `rm -v`, volumes that other containers use are kept.
pub async fn remove_anonymous(session: &Session, volumes: Vec<String>) -> Result<()> {
    for volume in volumes {
        match session.node().remove_volume(RemoveVolumeRequest { volume, force: true }).await {
            Err(status) if status.code() != tonic::Code::FailedPrecondition => return Err(status.into()),
            _ => {}
        }
    }
    Ok(())
}

async fn remove_images(session: &Session, images: BTreeSet<String>) -> Result<()> {
    for image in images {
        let request = RemoveImageRequest { image: image.clone(), force: false, platform: None };
        match session.node().remove_image(request).await {
            Ok(_) => session.reporter().done("Image", &image, "Removed"),
            Err(status) if status.code() == tonic::Code::NotFound => {}
            Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                session.reporter().warn(&format!("image {image} was not removed: {}", status.message()));
            }
            Err(status) => return Err(status.into()),
        }
    }
    Ok(())
}

/// Shows progress until these services are removed. If the project has no services left, also waits until its networks
/// are removed. `since` is the cluster state version that includes the removal request.
pub async fn wait_until_gone(session: &Session, stack: &str, keys: &[String], since: u64) -> Result<()> {
    let mut watch = StateWatch::open(session, stack).await?;
    let mut progress = session.reporter().task_progress();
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
            return Ok(());
        }
    }
}

/// How long to wait for a stopped container to be removed. Deleting its files can be slow.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the containers of these services are removed. A task disappears when its process exits, but the
/// container's files and volumes are released slightly later.
pub async fn wait_for_containers(session: &Session, project: &str, keys: &[String]) -> Result<()> {
    let deadline = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
    loop {
        let left = containers::list(session, project, &[], true).await?;
        let left: Vec<String> = left
            .iter()
            .filter(|container| belongs_to(container, keys) && !containers::is_one_off(container))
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

async fn project_volumes(session: &Session, project: &str) -> Result<Vec<api::node::Volume>> {
    let labels = [("com.docker.compose.project".to_owned(), project.to_owned())].into();
    Ok(session.node().list_volumes(ListVolumesRequest { labels, size: false }).await?.into_inner().volumes)
}

async fn remove_volumes(session: &Session, project: &str) -> Result<()> {
    for volume in project_volumes(session, project).await? {
        let request = RemoveVolumeRequest { volume: volume.name.clone(), force: false };
        session.node().remove_volume(request).await?;
        session.reporter().done("Volume", &volume.name, "Removed");
    }
    Ok(())
}
