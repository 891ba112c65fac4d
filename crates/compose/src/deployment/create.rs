//! Creates the containers of a project: prepares its images and volumes, and submits it to the managers.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, PlanAction, Recreate};
use api::node::Container;
use client::containers::Holds;
use client::projects::{ProjectState, containers};
use compose_spec::Project;
use model::compose_label::CONFIG_HASH;
use model::{NetworkSpec, ServiceSpec, Stack, Task};

use super::inherited_mounts;
use super::local_node;
use super::shared;
use crate::build::services_to_build;
use crate::containers::graph::ServiceGraph;
use crate::containers::progress::{Baseline, Progress};
use crate::containers::startup::Startup;
use crate::deployment::Deployment;
use crate::error::{Error, Result};
use crate::foreign::{Action, ForeignReplicas};
use crate::hooks::Hooks;
use crate::images::stale_images;
use crate::lifecycle::{Lifecycle, dependents_among, has_stop_hook, sharers_with_hooks, with_stopped_sharers};
use crate::networks::{self, NetworkChanges};
use crate::project::LoadedProject;
use crate::pull::{ImageOptions, filter_due};
use crate::removal::orphans::{OrphanPolicy, Orphans};
use crate::report::plan::{DryRunStep, Plan};
use crate::resources::backup_targets;
use crate::resources::external;
use crate::resources::volumes::VolumeChanges;
use crate::routes::{check_conflicts, locate_rejection};
use crate::session::{Session, check_not_a_stack};
use crate::{down, dry_run, name_conflict, settings};

/// Options for [`create`].
#[derive(Debug, Default)]
pub struct CreateOptions<'a> {
    /// The services named on the command line. Empty means all.
    pub services: &'a [String],
    /// Whether to leave out the dependencies of the named services.
    pub no_deps: bool,
    pub images: ImageOptions,
    /// Whether to create the containers without starting them.
    pub no_start: bool,
    /// Whether no container starts before [`Deployment::start`], so that the caller can attach first.
    pub defer_start: bool,
    /// Whether to recreate the containers of the named services even if nothing has changed.
    pub force_recreate: bool,
    /// Whether to keep existing containers even if their configuration or image has changed.
    pub no_recreate: bool,
    /// The replica counts that the user gave explicitly, by service key.
    pub scale: &'a [(String, u32)],
    pub remove_orphans: bool,
    /// Whether to recreate changed volumes without asking for confirmation. Recreating a volume deletes its data.
    pub assume_yes: bool,
    /// Whether to also recreate the dependencies of the named services.
    pub recreate_dependencies: bool,
    /// Whether to recreate anonymous volumes, and therefore their containers.
    pub renew_volumes: bool,
    /// The time between the stop signal and SIGKILL for replaced containers. `None` uses each container's grace period.
    pub timeout: Option<Duration>,
    /// The service for which `compose run` creates a one-off container. Its images, networks and volumes are prepared,
    /// but its own containers are left as they are.
    pub one_off: Option<&'a str>,
    /// Whether to proceed even if a protected path would also be served without its access rules.
    pub allow_public: bool,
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
    hooks: &mut H,
    loaded: &LoadedProject,
    mut stack: Stack,
    options: &CreateOptions<'_>,
) -> Result<Deployment, H::Error> {
    let session = &hooks.session();
    let project = &loaded.project;
    let unused = loaded.unused_resources()?;
    let kept_replicas = options.kept_replicas(loaded.kept_replicas()?);

    let networks = bind_to_node(session, loaded, unused.networks, &mut stack, options).await?;
    networks.check_replacements(session, project).await?;
    hooks.pull_images(loaded, &service_keys(&stack), options.images).await?;
    let to_build = services_to_build(session.connection(), loaded, &service_keys(&stack), options.images).await?;
    hooks.build_images(loaded, &to_build, options.images.quiet_build).await?;

    let lifecycle = Lifecycle { session, project: &project.name, timeout: options.timeout };
    let (mut view, mut containers) = session.state_with_containers(lifecycle.project).await?;
    shared::check_owners(project, &stack, &containers)?;

    let mut volumes = VolumeChanges::find(session, project, &stack, &unused.volumes).await?;
    let foreign = ForeignReplicas::take_replaced(&mut containers, &stack, options.one_off, options.no_recreate)?;
    let stale = options.stale_containers(session, &stack, &containers).await?;
    stack.services.retain(|spec| Some(spec.owner()) != options.one_off);
    if !options.renew_volumes {
        inherited_mounts::apply(session, &mut stack, &view, &containers, &foreign).await?;
    }

    let orphans =
        Orphans::find(project, &view, &containers).apply_policy(session, &view, options.orphan_policy(project));
    let mut holds = Holds::default();
    if !orphans.services.is_empty() || !orphans.one_offs.is_empty() {
        local_node::preflight_without_ports(session, project, options.checkable(&stack)).await?;
        orphans.stop(lifecycle, &view, &mut holds, &mut Progress::new(session)).await?;
    }
    local_node::preflight(session, project, &foreign.without_held_ports(options.checkable(&stack))).await?;

    let keys = &service_keys(&stack) | &orphans.services.iter().map(String::as_str).collect();
    let is_selected = |it: &&Container| keys.contains(containers::service(it));
    let replicas = containers.iter().chain(&foreign.0).filter(is_selected).filter(|it| !containers::is_one_off(it));
    let replicas = Vec::from_iter(replicas);
    networks.check_endpoints(session, &replicas).await?;
    let volume_users = volumes.confirm(session, hooks, &replicas, options.assume_yes).await?;
    let is_recreated = !networks.diverged.is_empty() || !volume_users.is_empty();
    if is_recreated || stack.services.iter().any(|spec| !spec.routes.is_empty()) {
        let request = options.request(&stack, &containers, &stale, kept_replicas.clone());
        check_conflicts(session, project, orphans.removed_by(request)).await?;
    }

    foreign.hold(lifecycle, &mut holds).await?;
    networks.apply(lifecycle, project, &mut holds).await?;
    let users = volume_users.iter().map(|it| containers::service(it));
    let emptied = Vec::from_iter(BTreeSet::from_iter(users.map(|key| project.main_of(key).unwrap_or(key).to_owned())));
    let mut emptied_tasks = Vec::from_iter(view.tasks_of_keys(&emptied).cloned());
    emptied_tasks.extend(sharers_with_hooks(&view, &emptied_tasks));
    let deployed = ServiceGraph::deployed(&view);
    lifecycle.hold_in_order(&view, &deployed, &emptied_tasks, &mut holds, &mut Progress::new(session)).await?;
    volumes.apply(session).await?;

    let scaled =
        stack.services.iter().filter(|spec| !options.no_recreate && !kept_replicas.iter().any(|key| key == spec.key()));
    let surplus: Vec<&Container> = scaled
        .filter(|spec| spec.schedule.is_none() && spec.autoscale.is_none())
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
    if options.orphan_policy(project) == OrphanPolicy::Warn {
        request.orphans = Orphans::find(project, &view, &containers).services;
    }
    let plan = dry_run::plan(session, request.clone(), false).await;
    let mut plan = plan.map_err(|error| locate_rejection(project, error))?;
    let sharers = shared::stale_sharers(project, &stack, &containers, &replaced_services(&stack, &plan));
    if !sharers.is_empty() && !options.no_recreate {
        request.force.extend(sharers);
        plan = dry_run::plan(session, request.clone(), false).await?;
    }

    Ok(submit(lifecycle, stack, request, &plan, view, foreign, holds).await?)
}

/// Reports the steps that [`create`] would take.
pub async fn dry_run(
    session: &Session,
    loaded: &LoadedProject,
    stack: Stack,
    options: &CreateOptions<'_>,
) -> Result<()> {
    let project = &loaded.project;
    let PreparedRequest { before, implicit, request, .. } = prepare(session, loaded, stack, options).await?;
    session.report_dry_run(before);
    let (view, containers) = session.state_with_containers(&project.name).await?;
    let orphans =
        Orphans::find(project, &view, &containers).apply_policy(session, &view, options.orphan_policy(project));
    down::dry_run_containers(Lifecycle::new(session, &project.name), &view, &orphans.services, &orphans.one_offs)
        .await?;
    session.report_dry_run(implicit);
    let steps = dry_run::steps(session, Change::ApplyStack(request)).await;
    session.report_dry_run(steps.map_err(|error| locate_rejection(project, error))?);
    Ok(())
}

/// Plans the creation of the stack without making changes. Ignores orphans.
pub(crate) async fn prepare(
    session: &Session,
    loaded: &LoadedProject,
    mut stack: Stack,
    options: &CreateOptions<'_>,
) -> Result<PreparedRequest> {
    let project = &loaded.project;
    let unused = loaded.unused_resources()?;
    let kept_replicas = options.kept_replicas(loaded.kept_replicas()?);

    let NetworkChanges { missing: networks, diverged } =
        bind_to_node(session, loaded, unused.networks, &mut stack, options).await?;
    let due = filter_due(session.connection(), options.images.required_images(loaded, &service_keys(&stack))).await?;
    let to_build = services_to_build(session.connection(), loaded, &service_keys(&stack), options.images).await?;
    let builders = project.services().filter(|service| to_build.contains(service.name));
    let built: BTreeSet<String> = builders.map(|service| project.image_name(service)).collect();
    // A dry run cannot know whether a pull would succeed, so it reports the build.
    let pulled: BTreeSet<String> = due.into_iter().map(|need| need.image).filter(|it| !built.contains(it)).collect();

    let (view, mut containers) = session.state_with_containers(&stack.name).await?;
    shared::check_owners(project, &stack, &containers)?;
    let (recreated, implicit) = VolumeChanges::find(session, project, &stack, &unused.volumes).await?.dry_run();
    let foreign = ForeignReplicas::take_replaced(&mut containers, &stack, options.one_off, options.no_recreate)?;
    let stale = options.stale_containers(session, &stack, &containers).await?;
    stack.services.retain(|spec| Some(spec.owner()) != options.one_off);
    if !options.renew_volumes {
        inherited_mounts::apply(session, &mut stack, &view, &containers, &foreign).await?;
    }

    // Skip the preflight check for images that would be pulled or built first.
    let mut checkable = foreign.without_held_ports(options.checkable(&stack));
    checkable.services.retain(|service| {
        ![&pulled, &built].iter().any(|images| service.containers().any(|it| images.contains(&it.image)))
    });
    local_node::preflight(session, project, &checkable).await?;

    let before = built.into_iter().map(|image| DryRunStep::new("Image", image, "Built"));
    let before = before.chain(pulled.into_iter().map(|image| DryRunStep::new("Image", image, "Pulled")));
    let before = before.chain(foreign.steps(Action::Remove));
    let before = before.chain(recreated.into_iter().filter(|_| options.assume_yes));
    let before = before.chain(diverged.into_iter().map(|spec| DryRunStep::new("Network", spec.name, "Recreated")));
    let created = networks.iter().map(|spec| DryRunStep::new("Network", &spec.name, "Created"));
    let implicit = created.chain(implicit).collect();
    let request = options.request(&stack, &containers, &stale, kept_replicas);
    Ok(PreparedRequest { before: before.collect(), implicit, networks, request })
}

/// Warns if the project's name is taken on the connected node, pins the services to that node, and checks that their
/// external objects exist. Returns the changes that the node's networks need.
async fn bind_to_node(
    session: &Session,
    loaded: &LoadedProject,
    unused_networks: Vec<NetworkSpec>,
    stack: &mut Stack,
    options: &CreateOptions<'_>,
) -> Result<NetworkChanges> {
    let project = &loaded.project;

    // If the name is that of a stack, fail before anything else.
    let deployed = session.watch(&stack.name).await?.next().await?;
    check_not_a_stack(&deployed, &stack.name)?;
    backup_targets::check(session, project, stack, &deployed).await?;
    name_conflict::check(session, project, loaded.is_remote()).await?;
    local_node::pin(session, stack).await?;
    stack.networks.extend(unused_networks);

    let mut changes = networks::resolve(session, project, stack).await?;
    external::check(session, project, stack, !options.no_start).await?;
    if options.no_recreate {
        changes.diverged.clear();
    }
    Ok(changes)
}

/// Returns the keys of the services and of their init steps.
fn service_keys(stack: &Stack) -> BTreeSet<&str> {
    let members = stack.services.iter().flat_map(|service| service.group.members()).map(|it| it.name.as_str());
    stack.services.iter().map(|service| service.key()).chain(members).collect()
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
    let mut dependents = planned(PlanAction::Restarted);
    let unchanged = plan.reply.steps.iter().filter(|step| step.action() == PlanAction::Unchanged);
    let unchanged: BTreeSet<&str> = unchanged.map(|step| step.name.as_str()).collect();
    for task in view.tasks_of_keys(&keys).filter(|task| unchanged.contains(task.name.as_str())) {
        progress.done(&task.name, "Running");
    }

    // The managers stop all outdated containers together, so those that need their dependencies until then go first.
    let order = graph.clone().merged_with(ServiceGraph::deployed(&view));
    dependents.extend(sharers_with_hooks(&view, &[replaced.as_slice(), &dependents].concat()));
    let stopping = [removed.as_slice(), &replaced, &dependents].concat();
    let stops_first = |key: &str, task: &Task| has_stop_hook(task) || order.dependencies(key).any(|(_, on)| on.restart);
    dependents.extend(dependents_among(&view, &order, &stopping, stops_first));

    // A dependent with `restart: true` stays stopped until its new dependency meets the condition.
    if !dependents.is_empty() {
        lifecycle.hold_in_order(&view, &order, &dependents, &mut holds, &mut progress).await?;
        view = session.state(&stack.name).await?;
    }

    let baseline = Baseline::new(&view, &keys);
    let startup = Startup::new(with_stopped_sharers(graph, &view, &holds), &view);
    let removed_ids = removed.iter().filter_map(|task| Some(task.status.container.as_ref()?.id.to_string())).collect();
    lifecycle.hold_within_timeout(&[removed, replaced].concat(), &mut holds).await?;

    // Until their replacements exist, only the old containers know which anonymous volumes hold the data.
    foreign.set_aside(session).await?;
    let foreign = if request.renew_volumes { foreign.discard_unless(session, |_| false).await? } else { foreign };
    let submitted_at = client::clock::now();
    let no_start = request.no_start;
    let orphans = request.remove_orphans.then(|| request.orphans.clone());
    let since = client::services::apply_stack(session.connection(), request).await?.version;
    foreign.hand_over(lifecycle, since).await?;
    if let Some(orphans) = orphans {
        down::wait_until_gone(lifecycle, &view, &orphans, since, &mut progress).await?;
    }

    if no_start {
        holds.keep_stopped(session.connection()).await?;
    }
    Ok(Deployment { stack, submitted_at, progress, since, baseline, startup, removed: removed_ids, _holds: holds })
}

/// Returns whether `up` removes orphans: `flag`, or else `COMPOSE_REMOVE_ORPHANS`. As in Compose, `create` ignores that
/// variable.
///
/// # Errors
/// Fails if orphans are to be both removed and ignored.
pub fn up_removes_orphans(project: &Project, flag: Option<bool>) -> Result<bool> {
    let variable = settings::get("COMPOSE_REMOVE_ORPHANS").is_some_and(|value| settings::compose_bool(&value));
    let removes = flag.unwrap_or(variable);
    if removes && ignores_orphans(project) {
        return Err(Error::Compose(
            "cannot combine COMPOSE_IGNORE_ORPHANS and --remove-orphans; unset one of them".into(),
        ));
    }
    Ok(removes)
}

fn ignores_orphans(project: &Project) -> bool {
    project.environment.get("COMPOSE_IGNORE_ORPHANS").is_some_and(|value| settings::compose_bool(value))
}

impl CreateOptions<'_> {
    fn orphan_policy(&self, project: &Project) -> OrphanPolicy {
        if self.remove_orphans {
            OrphanPolicy::Remove
        } else if ignores_orphans(project) {
            OrphanPolicy::Ignore
        } else {
            OrphanPolicy::Warn
        }
    }

    /// Returns the IDs of the containers to recreate because an image name now refers to a different image.
    async fn stale_containers(
        &self,
        session: &Session,
        stack: &Stack,
        containers: &[Container],
    ) -> Result<BTreeSet<String>> {
        if self.no_recreate { Ok(BTreeSet::new()) } else { stale_images::find(session, stack, containers).await }
    }

    /// Returns the part of the stack that must pass the preflight check. Ports and users are needed only to start a
    /// container.
    fn checkable(&self, stack: &Stack) -> Stack {
        let mut checkable = stack.clone();
        checkable.services.retain(|spec| spec.mode.slots() != Some(0));
        for spec in checkable.services.iter_mut().filter(|_| self.no_start) {
            spec.ports.clear();
            for container in spec.containers_mut() {
                container.user = None;
                container.group_add.clear();
            }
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
        let start = !self.no_start && !self.defer_start;
        let stale = || containers.iter().filter(|it| stale.contains(&it.id));
        let outdated: BTreeSet<&str> = stale().map(containers::service).collect();
        let recreate = if self.no_recreate { Recreate::Never } else { Recreate::Changed };
        let force = |key: &str| match self.services.is_empty() || self.services.iter().any(|name| name == key) {
            true => self.force_recreate || self.renew_volumes,
            false => self.recreate_dependencies,
        };

        // `pre_start` hooks run again when their service is recreated.
        let reruns = |spec: &ServiceSpec| spec.step_of.as_deref().is_some_and(|owner| outdated.contains(owner));
        let has_forced_step =
            |spec: &ServiceSpec| spec.group.members().any(|it| self.services.contains(&it.name) && force(&it.name));
        let forced = stack.services.iter().filter(|spec| force(spec.owner()) || reruns(spec) || has_forced_step(spec));
        ApplyStackRequest {
            stack: Some(stack.clone().into()),
            recreate: recreate.into(),
            remove_orphans: false,
            orphans: Vec::new(),
            deferred: Vec::new(),
            start_stopped: start,
            no_start: !start,
            keep_replicas,
            force: forced.map(|spec| spec.key().to_owned()).collect(),
            stale_tasks: stale().filter_map(|it| Some(it.task.as_ref()?.task.clone())).collect(),
            renew_volumes: self.renew_volumes,
            registry_credentials: Default::default(),
            allow_public: self.allow_public,
            allow_storage_change: false,
        }
    }
}
