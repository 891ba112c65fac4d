//! Handles the replicas that Docker Compose has created through the Engine API.
//!
//! They are standalone containers, which the managers do not know. `up` replaces them, and the other commands act on
//! them through the node.

use std::time::Duration;

use api::node::{Container, UpdateContainerRequest};
use client::containers;
use client::containers::Holds;
use client::projects::ProjectState;
use client::projects::containers::{is_foreign, service};
use futures::future::try_join_all;
use model::compose_label::DEPENDS_ON;
use model::{Dependency, DependencyCondition, Mount, MountSource, Stack, Task, VolumeSpec};

use crate::containers::converge::WaitStatus;
use crate::containers::graph::ServiceGraph;
use crate::containers::progress::Progress;
use crate::down;
use crate::error::{Error, Result};
use crate::lifecycle::Lifecycle;
use crate::report::plan::DryRunStep;
use crate::session::Session;

/// How long `up` waits for the containers that take over anonymous volumes.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// An operation on [`ForeignReplicas`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Start,
    Stop,
    Restart,
    /// Stops and removes the containers, and keeps their volumes.
    Remove,
}

impl Action {
    /// Returns the progress texts for the beginning and the end.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Start => ("Starting", "Started"),
            Self::Stop => ("Stopping", "Stopped"),
            Self::Restart => ("Restarting", "Started"),
            Self::Remove => ("Removing", "Removed"),
        }
    }
}

/// Some of a project's replicas that Docker Compose has created.
#[derive(Debug)]
pub struct ForeignReplicas(pub Vec<Container>);

impl ForeignReplicas {
    /// Selects the foreign replicas among `containers` by the key of their service.
    pub fn select<'a>(containers: impl IntoIterator<Item = &'a Container>, is_selected: impl Fn(&str) -> bool) -> Self {
        Self(containers.into_iter().filter(|it| is_foreign(it) && is_selected(service(it))).cloned().collect())
    }

    /// Takes the replicas that `stack` replaces out of `containers`. The service `one_off` keeps its replicas.
    ///
    /// # Errors
    /// Fails if there are any and `no_recreate` is set.
    pub(crate) fn take_replaced(
        containers: &mut Vec<Container>,
        stack: &Stack,
        one_off: Option<&str>,
        no_recreate: bool,
    ) -> Result<Self> {
        let is_replaced = |key: &str| Some(key) != one_off && stack.services.iter().any(|spec| spec.key() == key);
        let replaced: Vec<_> = containers.extract_if(.., |it| is_foreign(it) && is_replaced(service(it))).collect();
        match replaced.first() {
            Some(Container { name, .. }) if no_recreate => Err(Error::Preflight(vec![format!(
                "container {name} was created by Docker Compose and must be recreated: omit --no-recreate, or use `orca compose start`"
            )])),
            _ => Ok(Self(replaced)),
        }
    }

    /// Returns `stack` without the host ports that become free when these containers are removed.
    pub(crate) fn without_held_ports(&self, mut stack: Stack) -> Stack {
        let held: Vec<u32> = self.0.iter().flat_map(|it| &it.ports).filter_map(|port| port.published).collect();
        for spec in &mut stack.services {
            spec.ports.retain(|port| port.published.is_none_or(|number| !held.contains(&number.into())));
        }
        stack
    }

    /// Returns `graph` without the services that have only these replicas, which the managers cannot wait for.
    pub fn remove_from(&self, graph: ServiceGraph, view: &ProjectState) -> ServiceGraph {
        graph.without(self.0.iter().map(service).filter(|key| view.service(key).is_none_or(|it| !it.has_containers())))
    }

    /// Returns the named volumes of a service's replicas, as mounts.
    pub(crate) fn volume_mounts(&self, key: &str) -> Vec<Mount> {
        let points = self.0.iter().filter(|it| service(it) == key).flat_map(|it| &it.mounts);
        let mounts = points.filter(|point| point.kind == "volume" && !is_generated(&point.name)).map(|point| {
            let name = Some(point.name.clone());
            let source = MountSource::Volume { name, no_copy: false, subpath: None, spec: VolumeSpec::default() };
            Mount { target: point.target.clone(), read_only: point.read_only, source }
        });
        mounts.collect()
    }

    /// Stops these replicas, dependents first, for as long as `holds` lasts.
    pub(crate) async fn hold(&self, lifecycle: Lifecycle<'_>, holds: &mut Holds) -> Result<()> {
        for level in self.levels().into_iter().rev() {
            let mut progress = Progress::new(lifecycle.session);
            level.iter().for_each(|container| progress.working(&container.name, "Stopping"));
            let ids = level.iter().map(|it| it.id.clone()).collect();
            holds.add(lifecycle.session.connection(), ids, lifecycle.timeout).await?;
            level.iter().for_each(|container| progress.done(&container.name, "Stopped"));
        }
        Ok(())
    }

    /// Frees the names of these held replicas as Docker Compose does, and keeps them from starting next to their
    /// replacements. The node passes on the anonymous volumes of containers with such names.
    pub(crate) async fn set_aside(&self, session: &Session) -> Result<()> {
        for Container { id, name, .. } in &self.0 {
            let restart = Some(model::RestartPolicy::default().into());
            let update = UpdateContainerRequest { container: id.clone(), restart, ..Default::default() };
            containers::update(session.connection(), update).await?;
            containers::stop(session.connection(), id.clone(), None, None).await?;

            let prefix = format!("{id:.12}_");
            if !name.starts_with(&prefix) {
                containers::rename(session.connection(), id.clone(), prefix + name).await?;
            }
        }
        Ok(())
    }

    /// Removes these stopped replicas but not their volumes. Skips and returns those that `stays` accepts.
    pub(crate) async fn discard_unless(self, session: &Session, stays: impl Fn(&Container) -> bool) -> Result<Self> {
        let (kept, removed): (Vec<_>, Vec<_>) = self.0.into_iter().partition(stays);
        for Container { id, .. } in removed {
            containers::remove(session.connection(), id, true, false).await?;
        }
        Ok(Self(kept))
    }

    /// Removes these replicas once the deployment at state version `since` has taken over their anonymous volumes.
    pub(crate) async fn hand_over(self, lifecycle: Lifecycle<'_>, since: u64) -> Result<()> {
        let session = lifecycle.session;
        let has_data = |it: &Container| it.mounts.iter().any(|point| is_generated(&point.name));
        let waiting = self.discard_unless(session, has_data).await?;
        if waiting.0.is_empty() {
            return Ok(());
        }

        let has_container = |task: &Task| task.status.container.is_some();
        let has_reported = |task: &Task| has_container(task) || task.status.state.is_terminal();
        let reported = lifecycle.wait(since, |view| {
            let is_done = waiting.0.iter().all(|it| all_slots(view, service(it), has_reported));
            if is_done { WaitStatus::Reached } else { WaitStatus::Pending }
        });
        if let Ok(result) = tokio::time::timeout(HANDOVER_TIMEOUT, reported).await {
            result?;
        }

        let view = session.state(lifecycle.project).await?;
        let kept = waiting.discard_unless(session, |it| !all_slots(&view, service(it), has_container)).await?;
        for Container { id, .. } in kept.0 {
            session.reporter().warn(&format!(
                "container {id:.12} is kept because no replacement has its anonymous volumes yet; run `orca up` again"
            ));
        }
        Ok(())
    }

    pub(crate) fn steps(&self, action: Action) -> impl Iterator<Item = DryRunStep> {
        self.0.iter().map(move |container| DryRunStep::new("Container", &container.name, action.texts().1))
    }

    /// Applies `action` in dependency order, or only reports it in a dry run. Does not wait for health checks.
    pub async fn apply(&self, lifecycle: Lifecycle<'_>, action: Action, dry_run: bool) -> Result<()> {
        if dry_run || self.0.is_empty() {
            lifecycle.session.report_dry_run(self.steps(action));
            return Ok(());
        }

        let mut levels = self.levels();
        let mut progress = Progress::new(lifecycle.session);
        if matches!(action, Action::Stop | Action::Remove) {
            levels.reverse();
        }

        for level in levels {
            if action == Action::Remove {
                down::remove_one_offs(lifecycle, &level, false, &mut progress).await?;
                continue;
            }
            level.iter().for_each(|container| progress.working(&container.name, action.texts().0));
            try_join_all(level.iter().map(|container| request(lifecycle, container.id.clone(), action))).await?;
            level.iter().for_each(|container| progress.done(&container.name, action.texts().1));
        }
        Ok(())
    }

    /// Returns the replicas in groups, dependencies first. Reads the labels, because there may be no Compose file.
    fn levels(&self) -> Vec<Vec<Container>> {
        let mut graph = ServiceGraph::default();
        let started = Dependency {
            condition: DependencyCondition::ServiceStarted,
            restart: false,
            required: false,
            skipped: false,
        };
        for container in &self.0 {
            let entries = container.labels.get(DEPENDS_ON).into_iter().flat_map(|label| label.split(','));
            let keys = entries.filter_map(|entry| entry.split(':').next());
            let present = keys.filter(|key| self.0.iter().any(|other| service(other) == *key));
            graph.insert(service(container), present.map(|key| (key.to_owned(), started)).collect());
        }

        let select = |keys: &Vec<String>| Self::select(&self.0, |service| keys.iter().any(|key| key == service)).0;
        graph.levels().iter().map(select).collect()
    }
}

/// Returns whether each slot of a service has a current task that passes `check`.
fn all_slots(view: &ProjectState, key: &str, check: impl Fn(&Task) -> bool) -> bool {
    let Some(service) = view.service(key).filter(|it| !it.is_scheduled()) else { return true };
    let is_current = |task: &Task| task.service == service.id && task.spec_version == service.spec_version;
    let mut slots = service.slots.numbers(service.spec.mode.slots().unwrap_or(0));
    slots.all(|slot| view.tasks.iter().any(|task| task.slot == slot && is_current(task) && check(task)))
}

/// Returns whether `volume` is the name of an anonymous volume.
pub(crate) fn is_generated(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit())
}

async fn request(lifecycle: Lifecycle<'_>, container: String, action: Action) -> Result<()> {
    let client = lifecycle.session.connection();
    match action {
        Action::Start => containers::start(client, container).await?,
        Action::Restart => containers::restart(client, container, lifecycle.timeout, None).await?,
        Action::Stop | Action::Remove => containers::stop(client, container, lifecycle.timeout, None).await?,
    }
    Ok(())
}
