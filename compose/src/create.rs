//! Creates the containers of a project: prepares its images and volumes, and submits it to the managers.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, PlanAction, Recreate};
use api::node::CreateVolumeRequest;
use compose_spec::Project;
use model::{Stack, Timestamp, VolumeSpec};

use crate::converge::WaitCondition;
use crate::error::{Error, Result};
use crate::hooks::{Hooks, PendingImages};
use crate::orphans::OrphanPolicy;
use crate::plan::{DryRunStep, Plan};
use crate::reporter::TaskProgress;
use crate::session::Session;
use crate::{containers, diverged_volumes, dry_run, lifecycle, local_node, name_conflict, orphans, stale_images, wait};

/// A loaded project, and the settings from its files that a [`Stack`] does not hold.
#[derive(Debug)]
pub struct Application<'a> {
    pub project: &'a Project,
    /// Whether the project's directory was fetched from a registry or a Git repository.
    pub is_remote: bool,
    /// The names and specs of volumes that no service uses but that must still be created.
    pub unused_volumes: Vec<(String, VolumeSpec)>,
    /// The keys of the services whose replica count is managed outside the Compose file.
    pub kept_replicas: Vec<String>,
}

/// Options for [`create`].
#[derive(Debug)]
pub struct CreateOptions<'a> {
    /// Whether to also start the containers.
    pub start: bool,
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
}

/// A stack that has been submitted to the managers.
#[derive(Debug)]
pub struct Deployment {
    /// The stack as it was submitted.
    pub stack: Stack,
    /// The keys of the stack's services.
    pub keys: Vec<String>,
    /// The cluster state version that includes the submitted stack.
    pub since: u64,
    /// The time just before the request was sent.
    pub submitted_at: Timestamp,
    /// Whether the client still has to start the stopped containers in dependency order.
    ordered_start: bool,
}

impl Deployment {
    /// Starts any remaining containers and shows progress until the wait condition is met.
    pub async fn wait(&self, session: &Session, goal: WaitCondition, timeout: Option<Duration>) -> Result<()> {
        let mut progress = session.reporter().task_progress();
        wait::with_timeout(timeout, self.start(session, &mut *progress, goal)).await
    }

    /// Like [`wait`](Self::wait), but uses an existing progress display and has no timeout.
    pub async fn start(&self, session: &Session, progress: &mut dyn TaskProgress, goal: WaitCondition) -> Result<()> {
        let (project, keys) = (&self.stack.name, &self.keys);
        let since = match self.ordered_start {
            true => lifecycle::start_in_order(session, progress, project, keys, self.since).await?,
            false => self.since,
        };
        wait::converge(session, progress, project, keys, goal, since).await
    }
}

/// The request that [`create`] would send, and the additional steps that are not part of the managers' plan.
#[derive(Debug)]
pub struct PreparedRequest {
    /// The steps that precede the request, such as pulls and builds.
    pub before: Vec<DryRunStep>,
    /// The steps that the request causes implicitly, namely creating volumes.
    pub implicit: Vec<DryRunStep>,
    pub request: ApplyStackRequest,
}

/// Prepares images and volumes, then submits the stack to the managers. Does not wait for the containers.
///
/// # Errors
/// Returns [`Error::NameConflict`], [`Error::Preflight`], or the error of a hook or request.
pub async fn create<H: Hooks>(
    session: &Session,
    hooks: &mut H,
    app: Application<'_>,
    mut stack: Stack,
    options: &CreateOptions<'_>,
) -> Result<Deployment, H::Error> {
    bind_to_node(session, &app, &mut stack).await?;
    hooks.ensure_images(&service_keys(&stack)).await?;
    let outdated = options.outdated_services(session, hooks, app.project).await?;
    orphans::handle(session, app.project, options.orphans).await?;
    local_node::preflight(session, &stack).await?;
    diverged_volumes::recreate(session, hooks, &stack, options.assume_yes).await?;
    for (name, spec) in app.unused_volumes {
        let request = CreateVolumeRequest { name: Some(name), spec: Some(spec.into()) };
        session.node().create_volume(request).await.map_err(Error::from)?;
    }
    let request = options.request(&stack, &outdated, app.kept_replicas);
    Ok(submit(session, stack, request, options).await?)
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
    let PreparedRequest { before, implicit, request } = prepare(session, hooks, app, stack, options).await?;
    session.report_dry_run(before);
    orphans::dry_run(session, project, options.orphans).await?;
    session.report_dry_run(implicit);
    session.report_dry_run(dry_run::steps(session, Change::ApplyStack(request)).await?);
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
    bind_to_node(session, &app, &mut stack).await?;
    let PendingImages { to_pull: pulled, to_build: built } = hooks.pending_images(&service_keys(&stack)).await?;
    // Skip the preflight check for images that would be pulled or built first.
    let mut checkable = stack.clone();
    checkable
        .services
        .retain(|service| ![&pulled, &built].iter().any(|images| images.contains(&service.container.image)));
    let outdated = options.outdated_services(session, hooks, app.project).await?;
    local_node::preflight(session, &checkable).await?;
    let renewed =
        if options.assume_yes { diverged_volumes::find_diverged(session, &stack).await? } else { BTreeSet::new() };
    let before = built.into_iter().map(|image| DryRunStep::new("Image", image, "Built"));
    let before = before.chain(pulled.into_iter().map(|image| DryRunStep::new("Image", image, "Pulled")));
    let before = before.chain(renewed.into_iter().map(|name| DryRunStep::new("Volume", name, "Recreated")));
    let before =
        before.chain(app.unused_volumes.into_iter().map(|(name, _)| DryRunStep::new("Volume", name, "Created")));
    let implicit = dry_run::new_volumes(session, &stack).await?;
    let request = options.request(&stack, &outdated, app.kept_replicas);
    Ok(PreparedRequest { before: before.collect(), implicit, request })
}

/// Checks that the project's name is free on the connected node, pins the services to that node, and resolves external
/// networks to the node's local networks.
async fn bind_to_node(session: &Session, app: &Application<'_>, stack: &mut Stack) -> Result<()> {
    name_conflict::check(session, app.project, app.is_remote).await?;
    local_node::pin(session, stack).await?;
    local_node::resolve_networks(session, stack).await
}

fn service_keys(stack: &Stack) -> BTreeSet<&str> {
    stack.services.iter().map(|service| service.key()).collect()
}

async fn submit(
    session: &Session,
    stack: Stack,
    request: ApplyStackRequest,
    options: &CreateOptions<'_>,
) -> Result<Deployment> {
    let (start, recreate_options) = (options.start, options.recreate);
    let submitted_at = now();
    let planned = dry_run::plan(session, request.clone(), false).await?;
    let to_stop = match recreate_options.timeout {
        Some(_) => containers_to_stop(session, &stack.name, &planned).await?,
        None => Vec::new(),
    };
    // The managers enforce the start order only for new containers.
    let ordered_start = start && lifecycle::needs_ordered_start(session, &stack).await?;
    let request = ApplyStackRequest { start_stopped: start && !ordered_start, ..request };
    let since = session.control().apply_stack(request).await?.into_inner().version;
    if let Some(timeout) = recreate_options.timeout
        && let Err(error) = lifecycle::stop_with_timeout(session, to_stop, timeout).await
    {
        // Only warn: the managers have accepted the stack, so the container is still stopped, using its default grace
        // period.
        session.reporter().warn(&format!("failed to stop a container with the given timeout: {error}"));
    }
    session.reporter().submitted(&planned);
    let keys = stack.services.iter().map(|service| service.key().to_owned()).collect();
    Ok(Deployment { stack, keys, since, submitted_at, ordered_start })
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

impl CreateOptions<'_> {
    /// Returns the services to recreate because their image name now refers to a different image.
    async fn outdated_services<H: Hooks>(
        &self,
        session: &Session,
        hooks: &mut H,
        project: &Project,
    ) -> Result<BTreeSet<String>, H::Error> {
        if self.no_recreate { Ok(BTreeSet::new()) } else { stale_images::services(session, hooks, project).await }
    }

    fn request(&self, stack: &Stack, outdated: &BTreeSet<String>, mut keep_replicas: Vec<String>) -> ApplyStackRequest {
        let (start, recreate_options) = (self.start, self.recreate);
        // An explicit `--scale` overrides `x-orca-replicas: keep`.
        keep_replicas.retain(|key| !self.scale.iter().any(|(scaled, _)| scaled == key));
        let recreate = if self.no_recreate { Recreate::Never } else { Recreate::Changed };
        let force = |key: &str| match recreate_options.services.is_empty()
            || recreate_options.services.iter().any(|name| name == key)
        {
            true => self.force_recreate || recreate_options.volumes,
            false => recreate_options.dependencies,
        };
        // `pre_start` hooks run again when their service is recreated.
        let forced = stack.services.iter().filter(|spec| force(spec.owner()) || outdated.contains(spec.owner()));
        ApplyStackRequest {
            stack: Some(stack.clone().into()),
            recreate: recreate.into(),
            remove_orphans: false,
            start_stopped: start,
            no_start: !start,
            keep_replicas,
            force: forced.map(|spec| spec.key().to_owned()).collect(),
            renew_volumes: recreate_options.volumes,
        }
    }
}

/// Returns the running containers that the plan removes or replaces.
async fn containers_to_stop(session: &Session, project: &str, planned: &Plan) -> Result<Vec<String>> {
    let tasks = planned.reply.services.iter().flat_map(|service| &service.tasks);
    let tasks = tasks.filter(|task| matches!(task.action(), PlanAction::Removed | PlanAction::Replaced));
    let names: BTreeSet<&str> = tasks.map(|task| task.name.as_str()).collect();
    let containers = containers::list(session, project, &[], false).await?;
    Ok(containers.into_iter().filter(|it| names.contains(it.name.as_str())).map(|it| it.id).collect())
}
