//! Creates the containers of a project: prepares its images and volumes, and submits it to the managers.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, PlanAction, Recreate};
use api::node::Container;
use client::containers::Holds;
use client::projects::{ProjectState, containers};
use compose_spec::Project;
use model::compose_label::CONFIG_HASH;
use model::{NetworkSpec, ServiceSpec, Stack, Task, Timestamp, VolumeSpec};

use crate::deployment::Deployment;
use crate::error::Result;
use crate::foreign::{Action, ForeignReplicas};
use crate::graph::ServiceGraph;
use crate::hooks::{Hooks, PendingImages};
use crate::lifecycle::Lifecycle;
use crate::networks::{self, NetworkChanges};
use crate::orphans::{OrphanPolicy, Orphans};
use crate::plan::{DryRunStep, Plan};
use crate::progress::{Baseline, Progress};
use crate::routes::{check_conflicts, locate_rejection};
use crate::session::{Session, check_not_a_stack};
use crate::startup::Startup;
use crate::volumes::VolumeChanges;
use crate::{down, dry_run, external, inherited_mounts, local_node, name_conflict, shared, stale_images};

/// A loaded project, and the settings from its files that a [`Stack`] does not hold.
#[derive(Debug)]
pub struct Application<'a> {
    pub project: &'a Project,
    /// Whether the project's directory was fetched from a registry or a Git repository.
    pub is_remote: bool,
    /// The names and specs of volumes that no service uses but that must still be created.
    pub unused_volumes: Vec<(String, VolumeSpec)>,
    /// The local networks that no service uses but that must still be created.
    pub unused_networks: Vec<NetworkSpec>,
    /// The keys of the services whose replica count is managed outside the Compose file.
    pub kept_replicas: Vec<String>,
}

/// Options for [`create`].
#[derive(Debug)]
pub struct CreateOptions<'a> {
    /// Whether to also start the containers.
    pub start: bool,
    /// Whether no container starts before [`Deployment::start`], so that the caller can attach first.
    pub defer_start: bool,
    /// Whether to recreate the containers of the named services even if nothing has changed.
    pub force_recreate: bool,
    /// Whether to keep existing containers even if their configuration or image has changed.
    pub no_recreate: bool,
    /// The replica counts that the user gave explicitly, by service key.
    pub scale: &'a [(String, u32)],
    pub orphans: OrphanPolicy,
    /// Whether to recreate changed volumes without asking for confirmation. Recreating a volume deletes its data.
    pub assume_yes: bool,
    pub recreate: &'a RecreateOptions<'a>,
}

/// Selects which containers are recreated, and how.
#[derive(Debug, Default)]
pub struct RecreateOptions<'a> {
    /// The services named on the command line. Empty means all.
    pub services: &'a [String],
    /// Whether to also recreate the dependencies of the named services.
    pub dependencies: bool,
    /// Whether to recreate anonymous volumes, and therefore their containers.
    pub volumes: bool,
    /// The time between the stop signal and SIGKILL for replaced containers. `None` uses each container's grace period.
    pub timeout: Option<Duration>,
    /// The service for which `compose run` creates a one-off container. Its images, networks and volumes are prepared,
    /// but its own containers are left as they are.
    pub one_off: Option<&'a str>,
}

/// The request that [`create`] would send, and the additional steps that are not part of the managers' plan.
#[derive(Debug)]
pub struct PreparedRequest {
    /// The steps that precede the request, such as pulls and builds.
    pub before: Vec<DryRunStep>,
    /// The steps that the request causes implicitly, namely creating networks and volumes.
    pub implicit: Vec<DryRunStep>,
    /// The local networks to create before the request is sent.
    pub networks: Vec<NetworkSpec>,
    pub request: ApplyStackRequest,
}

/// Prepares images and volumes, then submits the stack to the managers. Does not wait for the containers.
///
/// # Errors
/// Returns [`Error::Preflight`], or the error of a hook or request.
pub async fn create<H: Hooks>(
    session: &Session,
    hooks: &mut H,
    app: Application<'_>,
    mut stack: Stack,
    options: &CreateOptions<'_>,
) -> Result<Deployment, H::Error> {
    let networks = bind_to_node(session, &app, &mut stack, options).await?;
    networks.check_replacements(session, app.project).await?;
    hooks.ensure_images(&service_keys(&stack)).await?;
    let lifecycle = Lifecycle { session, project: &app.project.name, timeout: options.recreate.timeout };
    let (mut view, mut containers) = session.state_with_containers(lifecycle.project).await?;
    shared::check_owners(app.project, &stack, &containers)?;

    let mut volumes = VolumeChanges::find(session, app.project, &stack, &app.unused_volumes).await?;
    let foreign =
        ForeignReplicas::take_replaced(&mut containers, &stack, options.recreate.one_off, options.no_recreate)?;
    let stale = options.stale_containers(hooks, &stack, &containers).await?;
    stack.services.retain(|spec| Some(spec.owner()) != options.recreate.one_off);
    if !options.recreate.volumes {
        inherited_mounts::apply(session, hooks, &mut stack, &view, &foreign).await?;
    }

    let orphans = Orphans::find(app.project, &view, &containers).apply_policy(session, &view, options.orphans);
    let mut holds = Holds::default();
    if !orphans.services.is_empty() || !orphans.one_offs.is_empty() {
        local_node::preflight_without_ports(session, app.project, options.checkable(&stack)).await?;
        orphans.stop(lifecycle, &view, &mut holds, &mut Progress::new(session)).await?;
    }
    local_node::preflight(session, app.project, &foreign.without_held_ports(options.checkable(&stack))).await?;

    let keys = &service_keys(&stack) | &orphans.services.iter().map(String::as_str).collect();
    let is_selected = |it: &&Container| keys.contains(containers::service(it));
    let replicas = containers.iter().chain(&foreign.0).filter(is_selected).filter(|it| !containers::is_one_off(it));
    let replicas = Vec::from_iter(replicas);
    networks.check_endpoints(session, &replicas).await?;
    let volume_users = volumes.confirm(session, hooks, &replicas, options.assume_yes).await?;
    let is_recreated = !networks.diverged.is_empty() || !volume_users.is_empty();
    if is_recreated || stack.services.iter().any(|spec| !spec.routes.is_empty()) {
        let request = options.request(&stack, &containers, &stale, options.kept_replicas(app.kept_replicas.clone()));
        check_conflicts(session, app.project, orphans.removed_by(request)).await?;
    }

    foreign.hold(lifecycle, &mut holds).await?;
    networks.apply(lifecycle, app.project, &mut holds).await?;
    let emptied = Vec::from_iter(BTreeSet::from_iter(volume_users.iter().map(|it| containers::service(it).to_owned())));
    let emptied_tasks = Vec::from_iter(view.tasks_of_keys(&emptied).cloned());
    lifecycle.hold_tasks(&emptied_tasks, &mut holds, &mut Progress::new(session)).await?;
    volumes.apply(session).await?;

    let kept_replicas = options.kept_replicas(app.kept_replicas);
    let scaled =
        stack.services.iter().filter(|spec| !options.no_recreate && !kept_replicas.iter().any(|key| key == spec.key()));
    let surplus: Vec<&Container> = scaled
        .filter(|spec| spec.schedule.is_none())
        .flat_map(|spec| outdated_surplus(spec, &containers, &stale))
        .collect();
    if is_recreated || !surplus.is_empty() {
        session.remove_replicas(lifecycle.project, &surplus).await?;
        surplus.iter().for_each(|container| session.reporter().done("Container", &container.name, "Removed"));
        (view, containers) = session.state_with_containers(lifecycle.project).await?;
    }

    let mut request = orphans.removed_by(options.request(&stack, &containers, &stale, kept_replicas));
    let initializers = stack.services.iter().filter(|spec| emptied.iter().any(|key| key == spec.owner()));
    request.force.extend(initializers.map(|spec| spec.key().to_owned()));
    if options.orphans == OrphanPolicy::Warn {
        request.orphans = Orphans::find(app.project, &view, &containers).services;
    }
    let plan = dry_run::plan(session, request.clone(), false).await;
    let mut plan = plan.map_err(|error| locate_rejection(app.project, error))?;
    let sharers = shared::stale_sharers(app.project, &stack, &containers, &replaced_services(&stack, &plan));
    if !sharers.is_empty() && !options.no_recreate {
        request.force.extend(sharers);
        plan = dry_run::plan(session, request.clone(), false).await?;
    }

    Ok(submit(lifecycle, stack, request, &plan, view, foreign, holds).await?)
}

/// Reports the steps that [`create`] would take.
pub async fn dry_run<H: Hooks>(
    session: &Session,
    hooks: &mut H,
    app: Application<'_>,
    stack: Stack,
    options: &CreateOptions<'_>,
) -> Result<(), H::Error> {
    let project = app.project;
    let PreparedRequest { before, implicit, request, .. } = prepare(session, hooks, app, stack, options).await?;
    session.report_dry_run(before);
    let (view, containers) = session.state_with_containers(&project.name).await?;
    let orphans = Orphans::find(project, &view, &containers).apply_policy(session, &view, options.orphans);
    down::dry_run_containers(Lifecycle::new(session, &project.name), &view, &orphans.services, &orphans.one_offs)
        .await?;
    session.report_dry_run(implicit);
    let steps = dry_run::steps(session, Change::ApplyStack(request)).await;
    session.report_dry_run(steps.map_err(|error| locate_rejection(project, error))?);
    Ok(())
}

/// Plans the creation of the stack without making changes. Ignores orphans.
pub async fn prepare<H: Hooks>(
    session: &Session,
    hooks: &mut H,
    app: Application<'_>,
    mut stack: Stack,
    options: &CreateOptions<'_>,
) -> Result<PreparedRequest, H::Error> {
    let NetworkChanges { missing: networks, diverged } = bind_to_node(session, &app, &mut stack, options).await?;
    let PendingImages { to_pull: pulled, to_build: built } = hooks.pending_images(&service_keys(&stack)).await?;
    let (view, mut containers) = session.state_with_containers(&stack.name).await?;
    shared::check_owners(app.project, &stack, &containers)?;
    let (recreated, implicit) = VolumeChanges::find(session, app.project, &stack, &app.unused_volumes).await?.dry_run();
    let foreign =
        ForeignReplicas::take_replaced(&mut containers, &stack, options.recreate.one_off, options.no_recreate)?;
    let stale = options.stale_containers(hooks, &stack, &containers).await?;
    stack.services.retain(|spec| Some(spec.owner()) != options.recreate.one_off);
    if !options.recreate.volumes {
        inherited_mounts::apply(session, hooks, &mut stack, &view, &foreign).await?;
    }

    // Skip the preflight check for images that would be pulled or built first.
    let mut checkable = foreign.without_held_ports(options.checkable(&stack));
    checkable
        .services
        .retain(|service| ![&pulled, &built].iter().any(|images| images.contains(&service.container.image)));
    local_node::preflight(session, app.project, &checkable).await?;

    let before = built.into_iter().map(|image| DryRunStep::new("Image", image, "Built"));
    let before = before.chain(pulled.into_iter().map(|image| DryRunStep::new("Image", image, "Pulled")));
    let before = before.chain(foreign.steps(Action::Remove));
    let before = before.chain(recreated.into_iter().filter(|_| options.assume_yes));
    let before = before.chain(diverged.into_iter().map(|spec| DryRunStep::new("Network", spec.name, "Recreated")));
    let created = networks.iter().map(|spec| DryRunStep::new("Network", &spec.name, "Created"));
    let implicit = created.chain(implicit).collect();
    let request = options.request(&stack, &containers, &stale, options.kept_replicas(app.kept_replicas));
    Ok(PreparedRequest { before: before.collect(), implicit, networks, request })
}

/// Warns if the project's name is taken on the connected node, pins the services to that node, and checks that their
/// external objects exist. Returns the changes that the node's networks need.
async fn bind_to_node(
    session: &Session,
    app: &Application<'_>,
    stack: &mut Stack,
    options: &CreateOptions<'_>,
) -> Result<NetworkChanges> {
    // If the name is that of a stack, fail before anything else.
    let deployed = session.watch(&stack.name).await?.next().await?;
    check_not_a_stack(&deployed, &stack.name)?;
    name_conflict::check(session, app.project, app.is_remote).await?;
    local_node::pin(session, stack).await?;
    stack.networks.extend(app.unused_networks.iter().cloned());

    let mut changes = networks::resolve(session, app.project, stack).await?;
    external::check(session, app.project, stack, options.start).await?;
    if options.no_recreate {
        changes.diverged.clear();
    }
    Ok(changes)
}

fn service_keys(stack: &Stack) -> BTreeSet<&str> {
    stack.services.iter().map(|service| service.key()).collect()
}

/// Returns the outdated containers that scaling a service down removes. As in Compose, they go before the containers
/// that are up to date. Returns nothing if all containers are outdated.
fn outdated_surplus<'a>(
    spec: &ServiceSpec,
    containers: &'a [Container],
    stale: &BTreeSet<String>,
) -> Vec<&'a Container> {
    let is_own =
        |it: &&Container| containers::service(it) == spec.key() && it.task.is_some() && !containers::is_step(it);
    let is_outdated = |it: &&Container| {
        stale.contains(&it.id) || it.labels.get(CONFIG_HASH) != spec.container.labels.get(CONFIG_HASH)
    };
    let (mut outdated, current): (Vec<_>, Vec<_>) = containers.iter().filter(is_own).partition(is_outdated);
    let wanted = spec.mode.slots().filter(|_| !current.is_empty()).map_or(usize::MAX, |replicas| replicas as usize);
    outdated.sort_by_key(|container| std::cmp::Reverse(containers::replica_index(container)));
    outdated.truncate((outdated.len() + current.len()).saturating_sub(wanted));
    outdated
}

/// Returns the keys of the services whose containers the plan recreates.
fn replaced_services<'a>(stack: &'a Stack, plan: &Plan) -> BTreeSet<&'a str> {
    let services = plan.reply.services.iter();
    let replaced = services.filter(|service| service.tasks.iter().any(|task| task.action() == PlanAction::Replaced));
    replaced.filter_map(|service| Some(stack.services.iter().find(|spec| spec.name == service.name)?.key())).collect()
}

/// Stops the containers that the plan affects if that must happen first, and sends the request.
async fn submit(
    lifecycle: Lifecycle<'_>,
    stack: Stack,
    request: ApplyStackRequest,
    plan: &Plan,
    mut view: ProjectState,
    foreign: ForeignReplicas,
    mut holds: Holds,
) -> Result<Deployment> {
    let session = lifecycle.session;
    let graph = ServiceGraph::from_specs(&stack.services);
    let mut progress = Progress::new(session);
    let keys = graph.keys(&[]);
    let planned = |action: PlanAction| -> Vec<Task> {
        let tasks =
            plan.reply.services.iter().flat_map(|service| &service.tasks).filter(|task| task.action() == action);
        let names: BTreeSet<&str> = tasks.map(|task| task.name.as_str()).collect();
        view.tasks.iter().filter(|task| names.contains(task.name.as_str())).cloned().collect()
    };

    let removed = planned(PlanAction::Stopped);
    let replaced = planned(PlanAction::Replaced);
    let dependents = planned(PlanAction::Restarted);
    let unchanged = plan.reply.steps.iter().filter(|step| step.action() == PlanAction::Unchanged);
    let unchanged: BTreeSet<&str> = unchanged.map(|step| step.name.as_str()).collect();
    for task in view.tasks_of_keys(&keys).filter(|task| unchanged.contains(task.name.as_str())) {
        progress.done(&task.name, "Running");
    }

    // A dependent with `restart: true` stays stopped until its new dependency meets the condition.
    if !dependents.is_empty() {
        lifecycle.hold_tasks(&dependents, &mut holds, &mut progress).await?;
        view = session.state(&stack.name).await?;
    }

    let baseline = Baseline::new(&view, &keys);
    let startup = Startup::new(graph, &view);
    let removed_ids = removed.iter().filter_map(|task| Some(task.status.container.as_ref()?.id.to_string())).collect();
    lifecycle.hold_within_timeout(&[removed, replaced].concat(), &mut holds).await?;

    // Until the managers have the stack, only the old containers know which anonymous volumes hold the data.
    foreign.set_aside(session).await?;
    let submitted_at = now();
    let no_start = request.no_start;
    let orphans = request.remove_orphans.then(|| request.orphans.clone());
    let since = client::services::apply_stack(session.connection(), request).await?;
    foreign.discard(session).await?;
    if let Some(orphans) = orphans {
        down::wait_until_gone(lifecycle, &view, &orphans, since, &mut progress).await?;
    }

    if no_start {
        holds.keep_stopped(session.connection()).await?;
    }
    Ok(Deployment { stack, submitted_at, progress, since, baseline, startup, removed: removed_ids, _holds: holds })
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

impl CreateOptions<'_> {
    /// Returns the IDs of the containers to recreate because an image name now refers to a different image.
    async fn stale_containers<H: Hooks>(
        &self,
        hooks: &mut H,
        stack: &Stack,
        containers: &[Container],
    ) -> Result<BTreeSet<String>, H::Error> {
        if self.no_recreate { Ok(BTreeSet::new()) } else { stale_images::find(hooks, stack, containers).await }
    }

    /// Returns the part of the stack that must pass the preflight check. Ports and users are needed only to start a
    /// container.
    fn checkable(&self, stack: &Stack) -> Stack {
        let mut checkable = stack.clone();
        checkable.services.retain(|spec| spec.mode.slots() != Some(0));
        for spec in checkable.services.iter_mut().filter(|_| !self.start) {
            spec.ports.clear();
            spec.container.user = None;
            spec.container.group_add.clear();
        }
        checkable
    }

    /// Returns the services that keep their replica count. An explicit `--scale` overrides `x-orca-replicas: keep`.
    fn kept_replicas(&self, mut declared: Vec<String>) -> Vec<String> {
        declared.retain(|key| !self.scale.iter().any(|(scaled, _)| scaled == key));
        declared
    }

    fn request(
        &self,
        stack: &Stack,
        containers: &[Container],
        stale: &BTreeSet<String>,
        keep_replicas: Vec<String>,
    ) -> ApplyStackRequest {
        let start = self.start && !self.defer_start;
        let recreate_options = self.recreate;
        let stale = || containers.iter().filter(|it| stale.contains(&it.id));
        let outdated: BTreeSet<&str> = stale().map(containers::service).collect();
        let recreate = if self.no_recreate { Recreate::Never } else { Recreate::Changed };
        let force = |key: &str| match recreate_options.services.is_empty()
            || recreate_options.services.iter().any(|name| name == key)
        {
            true => self.force_recreate || recreate_options.volumes,
            false => recreate_options.dependencies,
        };

        // `pre_start` hooks run again when their service is recreated.
        let reruns = |spec: &ServiceSpec| spec.step_of.as_deref().is_some_and(|owner| outdated.contains(owner));
        let forced = stack.services.iter().filter(|spec| force(spec.owner()) || reruns(spec));
        ApplyStackRequest {
            stack: Some(stack.clone().into()),
            recreate: recreate.into(),
            remove_orphans: false,
            orphans: Vec::new(),
            start_stopped: start,
            no_start: !start,
            keep_replicas,
            force: forced.map(|spec| spec.key().to_owned()).collect(),
            stale_tasks: stale().filter_map(|it| Some(it.task.as_ref()?.task.clone())).collect(),
            renew_volumes: recreate_options.volumes,
        }
    }
}
