//! Handles orphans: the containers of services that the Compose file does not define, and one-off containers that have
//! exited.

use api::control::ApplyStackRequest;
use api::node::Container;
use api::types::ContainerPhase;
use client::containers::Holds;
use client::projects::{ProjectState, containers};
use compose_spec::Project;

use crate::containers::graph::ServiceGraph;
use crate::containers::progress::Progress;
use crate::down;
use crate::error::Result;
use crate::lifecycle::Lifecycle;
use crate::session::Session;

/// How to handle the orphans of a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrphanPolicy {
    Remove,
    /// Keep the orphans, and report a warning that names them.
    Warn,
    /// Keep the orphans without a warning.
    Ignore,
}

/// The orphans to remove.
#[derive(Debug, Default)]
pub struct Orphans {
    /// The keys of the deployed services that the file does not define, even with all profiles enabled.
    pub services: Vec<String>,
    /// The exited one-off containers, and the replicas that Docker Compose has created for undefined services.
    pub one_offs: Vec<Container>,
}

impl Orphans {
    /// Returns the orphans among the deployed services and the project's `containers`.
    pub fn find(project: &Project, view: &ProjectState, containers: &[Container]) -> Self {
        let specs = view.services.iter().filter(|service| !service.removing).map(|service| &service.spec);
        let services = specs.filter(|spec| project.any_service(spec.owner()).is_none());
        let has_exited = |container: &&Container| {
            let phase = container.status.as_ref().map(|status| status.phase());
            containers::is_one_off(container) && matches!(phase, Some(ContainerPhase::Exited | ContainerPhase::Dead))
        };
        let is_undefined =
            |it: &&Container| containers::is_foreign(it) && project.any_service(containers::service(it)).is_none();
        let foreign = containers.iter().filter(is_undefined);

        Self {
            services: services.map(|spec| spec.key().to_owned()).collect(),
            // A container that was started with `--rm` removes itself.
            one_offs: containers
                .iter()
                .filter(has_exited)
                .filter(|it| !it.auto_remove)
                .chain(foreign)
                .cloned()
                .collect(),
        }
    }

    /// Returns the orphans that `policy` removes, and warns about those that it keeps.
    pub(crate) fn apply_policy(self, session: &Session, view: &ProjectState, policy: OrphanPolicy) -> Self {
        if policy == OrphanPolicy::Remove {
            return self;
        }

        let replicas = view.tasks_of_keys(&self.services).map(|task| task.name.as_str());
        let names: Vec<&str> = replicas.chain(self.one_offs.iter().map(|container| container.name.as_str())).collect();
        if policy == OrphanPolicy::Warn && !names.is_empty() {
            session.reporter().warn(&format!(
                "Found orphan containers ({}) for this project. If you removed or renamed this service in your compose file, you can run this command with the --remove-orphans flag to clean it up.",
                names.join(", ")
            ));
        }
        Self::default()
    }

    /// Returns `request`, which then also removes the services.
    pub(crate) fn removed_by(&self, request: ApplyStackRequest) -> ApplyStackRequest {
        ApplyStackRequest { remove_orphans: !self.services.is_empty(), orphans: self.services.clone(), ..request }
    }

    /// Removes the one-off containers, and holds those of the services, dependents first. The services are removed
    /// together with the deployment, which may contain their replacements.
    pub(crate) async fn stop(
        &self,
        lifecycle: Lifecycle<'_>,
        view: &ProjectState,
        holds: &mut Holds,
        progress: &mut Progress,
    ) -> Result<()> {
        down::remove_one_offs(lifecycle, &self.one_offs, false, progress).await?;

        let tasks = Vec::from_iter(view.tasks_of_keys(&self.services).cloned());
        lifecycle.hold_in_order(view, &ServiceGraph::deployed(view), &tasks, holds, progress).await
    }
}
