//! `orca compose create`, and the container creation logic that it shares with `up`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, ListServicesRequest, PlanAction, Recreate, RemoveStackRequest};
use api::node::{CreateVolumeRequest, GetNodeRequest, PreflightRequest};
use clap::Args;
use model::{Dependency, DependencyCondition, NetworkMode, NodeId, Stack, Timestamp};

use super::converge::WaitCondition;
use super::dry_run::DryRunStep;
use super::project::{LoadedProject, ProjectArgs};
use super::{build, diverged_volumes, down, dry_run, lifecycle, name_conflict, ps, pull, stale_images, up};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::options;
use crate::output::progress::{self, Progress};
use crate::plan::{self, Plan};
use crate::surface;

/// Flags that control container creation, shared by `up` and `create`.
#[derive(Debug, Default, Args)]
pub struct CreateOptions {
    /// Pull images before creating containers: always, missing, never, or policy (use each service's pull_policy)
    #[arg(long, value_enum, default_value_t, value_name = "POLICY", hide_possible_values = true)]
    pull: pull::PullFlag,
    /// Pull without printing progress information
    #[arg(long)]
    quiet_pull: bool,
    #[command(flatten)]
    build: build::BuildFlags,
    /// Scale a service to the given number of containers
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = up::parse_scale)]
    pub scale: Vec<(String, u32)>,
    /// Recreate containers even if their configuration and image haven't changed
    #[arg(long, conflicts_with = "no_recreate")]
    force_recreate: bool,
    /// Don't recreate existing containers, even if their configuration has changed
    #[arg(long)]
    no_recreate: bool,
    /// Remove containers for services not defined in the Compose file
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = surface::go_bool)]
    remove_orphans: Option<bool>,
    /// Assume yes to all prompts: use remote Compose files, and recreate volumes whose definition has changed (their
    /// data is lost)
    #[arg(short, long, alias = "y")]
    pub yes: bool,
}

/// Arguments of `orca compose create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    making: CreateOptions,
    /// Services to create (default: all)
    services: Vec<String>,
}

/// Options for recreating containers, in addition to the flags that `up` and `create` share.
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
    /// The state version that the request produced.
    pub since: u64,
    /// The time just before the request was sent.
    pub submitted_at: Timestamp,
    /// Whether the client still has to start the stopped containers in dependency order.
    ordered_start: bool,
}

impl Deployment {
    /// Starts any remaining containers and shows progress until the wait condition is met.
    pub async fn wait(&self, client: &mut Client, goal: WaitCondition, timeout: Option<Duration>) -> Result<()> {
        let mut progress = Progress::new();
        let result = up::with_timeout(timeout, self.start(client, &mut progress, goal)).await;
        progress.finish();
        result
    }

    /// Like [`wait`](Self::wait), but uses an existing progress display and has no timeout.
    pub async fn start(&self, client: &mut Client, progress: &mut Progress, goal: WaitCondition) -> Result<()> {
        let (project, keys) = (&self.stack.name, &self.keys);
        let since = match self.ordered_start {
            true => lifecycle::start_in_order(client, progress, project, keys, self.since).await?,
            false => self.since,
        };
        up::converge(client, progress, project, keys, goal, since).await
    }
}

/// Creates the application's containers without starting them.
pub async fn create(host: &DaemonTarget, project: &ProjectArgs, args: CreateArgs) -> Result<()> {
    super::consent::assume_yes(args.making.yes);
    let loaded = project.load(&args.services)?;
    let args = CreateArgs { services: loaded.project.expand(&args.services), ..args };
    let stack = loaded
        .stack_with_providers(&args.services, false, &args.making.scale, host.dry_run, reject_provider_deps)
        .await?;
    let mut client = Client::connect_or_start(host).await?;
    let recreate_options = RecreateOptions { services: &args.services, ..RecreateOptions::default() };
    if host.dry_run {
        return args.making.dry_run(&mut client, &loaded, stack, false, &recreate_options).await;
    }
    let deployment = args.making.create(&mut client, &loaded, stack, false, &recreate_options).await?;
    let created =
        up::wait(&mut client, &deployment.stack.name, &deployment.keys, WaitCondition::Created, deployment.since, None);
    up::unless_interrupted(created).await
}

/// Returns the request that `up` would send for a project, and the steps that would precede it. Makes no changes.
pub async fn prepare_request(
    client: &mut Client,
    project: &ProjectArgs,
) -> Result<(ApplyStackRequest, Vec<DryRunStep>)> {
    let loaded = project.load(&[])?;
    let needs_providers = !loaded.providers()?.is_empty() || !compose_spec::models(&loaded.project).is_empty();
    if needs_providers {
        let instead =
            "their results are known only when they run; use `orca up --dry-run` to preview the other changes".into();
        return Err(Error::Unsupported { what: "a plan with providers or models".into(), instead });
    }
    let stack = loaded.stack(&[], false, &[])?;
    let options = CreateOptions { yes: true, ..CreateOptions::default() };
    let (before, _, request) =
        options.prepare_request(client, &loaded, stack, true, &RecreateOptions::default()).await?;
    Ok((request, before))
}

/// Rejects a provider that depends on containers. Used by commands that start no containers.
pub async fn reject_provider_deps(_: Stack, provider: &compose_spec::Provider) -> Result<()> {
    let needs: Vec<&str> = provider.depends_on.iter().map(|(service, _)| service.as_str()).collect();
    Err(Error::Unsupported {
        what: format!(
            "running the provider of service {} without starting the containers that it depends on ({})",
            provider.service,
            needs.join(", ")
        ),
        instead: "use `orca compose up`, which starts them first".into(),
    })
}

impl CreateOptions {
    /// Starts the containers that a provider depends on, and waits until its `depends_on` conditions are met.
    pub async fn start_provider_deps(
        &self,
        client: &mut Client,
        loaded: &LoadedProject,
        part: Stack,
        provider: &compose_spec::Provider,
    ) -> Result<()> {
        let services: Vec<String> = provider.depends_on.iter().map(|(service, _)| service.clone()).collect();
        // Forced recreation happens later, with the rest of the project.
        let options = Self {
            pull: self.pull,
            quiet_pull: self.quiet_pull,
            build: self.build,
            remove_orphans: Some(false),
            no_recreate: self.no_recreate,
            yes: self.yes,
            ..Self::default()
        };
        let recreate_options = RecreateOptions { services: &services, ..RecreateOptions::default() };
        let deployment = options.create(client, loaded, part, true, &recreate_options).await?;
        deployment.wait(client, WaitCondition::Started, None).await?;
        let need = |(service, condition): &(String, DependencyCondition)| {
            (service.clone(), Dependency { condition: *condition, restart: false, required: true })
        };
        let needs = provider.depends_on.iter().map(need).collect();
        wait_for_dependencies(client, &mut Progress::new(), &deployment.stack.name, needs, deployment.since).await
    }

    /// Returns default options that keep orphans and optionally suppress build output.
    pub fn with_quiet_build(quiet_build: bool) -> Self {
        let build = build::BuildFlags { quiet_build, ..build::BuildFlags::default() };
        Self { build, remove_orphans: Some(false), ..Self::default() }
    }

    /// Returns whether to remove orphans: the flag if given, or else `COMPOSE_REMOVE_ORPHANS` from the project's
    /// environment, including `.env`.
    fn removes_orphans(&self, environment: &BTreeMap<String, String>) -> bool {
        let variable = || environment.get("COMPOSE_REMOVE_ORPHANS").is_some_and(|value| surface::compose_bool(value));
        self.remove_orphans.unwrap_or_else(variable)
    }

    /// Returns whether build output is suppressed.
    pub fn quiet_build(&self) -> bool {
        self.build.quiet_build
    }

    /// Prepares images and volumes, then submits the stack to the managers. With `start`, its containers are also
    /// started.
    pub async fn create(
        &self,
        client: &mut Client,
        loaded: &LoadedProject,
        mut stack: Stack,
        start: bool,
        recreate_options: &RecreateOptions<'_>,
    ) -> Result<Deployment> {
        let (unused, keep_replicas) = (loaded.unused_volumes()?, loaded.kept_replicas()?);
        name_conflict::check(client, loaded).await?;
        pin_to_local_node(client, &mut stack).await?;
        resolve_local_networks(client, &mut stack).await?;
        let keys: Vec<String> = stack.services.iter().map(|service| service.key().to_owned()).collect();
        let wanted: BTreeSet<&str> = keys.iter().map(String::as_str).collect();
        pull::ensure_images(client, loaded, &wanted, self.pull, self.quiet_pull).await?;
        build::ensure_images(client, loaded, &wanted, self.build).await?;
        let outdated = if self.no_recreate { BTreeSet::new() } else { stale_images::services(client, loaded).await? };
        handle_orphans(client, loaded, self.removes_orphans(&loaded.project.environment)).await?;
        preflight(client, &stack).await?;
        diverged_volumes::recreate(client, &stack, self.yes).await?;
        for (name, spec) in unused {
            let request = CreateVolumeRequest { name: Some(name), spec: Some(spec.into()) };
            client.node.create_volume(request).await?;
        }
        let submitted_at = crate::clock::now();
        let request = self.request(&stack, start, recreate_options, &outdated, keep_replicas);
        let planned = Plan::request(client, request.clone(), false).await?;
        let to_stop = match recreate_options.timeout {
            Some(_) => containers_to_stop(client, &stack.name, &planned).await?,
            None => Vec::new(),
        };
        // The managers enforce the start order only for new containers.
        let ordered_start = start && lifecycle::needs_ordered_start(client, &stack).await?;
        let request = ApplyStackRequest { start_stopped: start && !ordered_start, ..request };
        let since = client.control.apply_stack(request).await?.into_inner().version;
        if let Some(timeout) = recreate_options.timeout {
            // Ignore errors: a container that has already exited needs no stop.
            let _ = lifecycle::stop_with_timeout(client, to_stop, timeout).await;
        }
        for service in &planned.reply.services {
            let changes = plan::changes(&planned, service);
            progress::done("Service", &service.name, changes.trim_start_matches([':', ' ']));
        }
        Ok(Deployment { stack, keys, since, submitted_at, ordered_start })
    }

    /// Prints the steps that creating the stack would take.
    pub async fn dry_run(
        &self,
        client: &mut Client,
        loaded: &LoadedProject,
        stack: Stack,
        start: bool,
        recreate_options: &RecreateOptions<'_>,
    ) -> Result<()> {
        let (before, implicit, request) = self.prepare_request(client, loaded, stack, start, recreate_options).await?;
        dry_run::print(before);
        dry_run_orphans(client, loaded, self.removes_orphans(&loaded.project.environment)).await?;
        dry_run::print(implicit);
        dry_run::print(dry_run::plan(client, Change::ApplyStack(request)).await?);
        Ok(())
    }

    /// Plans the creation of the stack without making changes. Returns the steps before the request, the steps that
    /// happen implicitly with it (volume creation), and the request.
    async fn prepare_request(
        &self,
        client: &mut Client,
        loaded: &LoadedProject,
        mut stack: Stack,
        start: bool,
        recreate_options: &RecreateOptions<'_>,
    ) -> Result<(Vec<DryRunStep>, Vec<DryRunStep>, ApplyStackRequest)> {
        let (unused, keep_replicas) = (loaded.unused_volumes()?, loaded.kept_replicas()?);
        name_conflict::check(client, loaded).await?;
        pin_to_local_node(client, &mut stack).await?;
        resolve_local_networks(client, &mut stack).await?;
        let wanted: BTreeSet<&str> = stack.services.iter().map(|service| service.key()).collect();
        let pulled = pull::images_to_pull(client, loaded, &wanted, self.pull).await?;
        // Skip the preflight check for images that would be pulled or built first.
        let mut checkable = stack.clone();
        let built = build::images_to_build(client, loaded, &wanted, self.build).await?;
        checkable
            .services
            .retain(|service| ![&pulled, &built].iter().any(|images| images.contains(&service.container.image)));
        let outdated = if self.no_recreate { BTreeSet::new() } else { stale_images::services(client, loaded).await? };
        preflight(client, &checkable).await?;
        let renewed = if self.yes { diverged_volumes::find_diverged(client, &stack).await? } else { BTreeSet::new() };
        let before = built.into_iter().map(|image| DryRunStep::new("Image", image, "Built"));
        let before = before.chain(pulled.into_iter().map(|image| DryRunStep::new("Image", image, "Pulled")));
        let before = before.chain(renewed.into_iter().map(|name| DryRunStep::new("Volume", name, "Recreated")));
        let before = before.chain(unused.into_iter().map(|(name, _)| DryRunStep::new("Volume", name, "Created")));
        let implicit = dry_run::new_volumes(client, &stack).await?;
        Ok((before.collect(), implicit, self.request(&stack, start, recreate_options, &outdated, keep_replicas)))
    }

    fn request(
        &self,
        stack: &Stack,
        start: bool,
        recreate_options: &RecreateOptions<'_>,
        outdated: &BTreeSet<String>,
        mut keep_replicas: Vec<String>,
    ) -> ApplyStackRequest {
        // An explicit `--scale` overrides `x-orca-replicas: keep`.
        keep_replicas.retain(|key| !self.scale.iter().any(|(scaled, _)| scaled == key));
        let recreate = if self.no_recreate { Recreate::Never } else { Recreate::Changed };
        let force = |key: &str| match recreate_options.services.is_empty()
            || recreate_options.services.iter().any(|name| name == key)
        {
            true => self.force_recreate || recreate_options.volumes,
            false => recreate_options.dependencies,
        };
        // `pre_start` steps run again when their service is recreated.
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

/// Waits until the started services meet their `depends_on` conditions. If an optional dependency fails, only a warning
/// is printed.
pub async fn wait_for_dependencies(
    client: &mut Client,
    progress: &mut Progress,
    stack: &str,
    needs: Vec<(String, Dependency)>,
    since: u64,
) -> Result<()> {
    for (service, dependency) in needs {
        let goal = match dependency.condition {
            DependencyCondition::ServiceStarted => continue,
            DependencyCondition::ServiceHealthy => WaitCondition::Serving,
            DependencyCondition::ServiceCompletedSuccessfully => WaitCondition::Completed,
        };
        match up::converge(client, progress, stack, std::slice::from_ref(&service), goal, since).await {
            Err(error) if !dependency.required => options::warn(&format!("optional dependency {service}: {error}")),
            met => met?,
        }
    }
    Ok(())
}

/// Returns the running containers that the plan removes or replaces.
async fn containers_to_stop(client: &mut Client, project: &str, planned: &Plan) -> Result<Vec<String>> {
    let tasks = planned.reply.services.iter().flat_map(|service| &service.tasks);
    let tasks = tasks.filter(|task| matches!(task.action(), PlanAction::Removed | PlanAction::Replaced));
    let names: BTreeSet<&str> = tasks.map(|task| task.name.as_str()).collect();
    let containers = ps::containers(client, project, &[], false).await?;
    Ok(containers.into_iter().filter(|it| names.contains(it.name.as_str())).map(|it| it.id).collect())
}

/// Pins every service to the node where `up` runs, so that bind mounts and relative paths refer to that node's files.
pub async fn pin_to_local_node(client: &mut Client, stack: &mut Stack) -> Result<()> {
    let node = client.node.get_node(GetNodeRequest {}).await?.into_inner();
    let node: NodeId =
        node.id.parse().map_err(|error| Error::Start { action: "report its node ID", reason: format!("{error}") })?;
    for service in &mut stack.services {
        service.placement.node = Some(node);
    }
    Ok(())
}

/// Resolves external networks to local-scope networks of the same name, if the node has them. The managers do not need
/// to know these networks.
pub async fn resolve_local_networks(client: &mut Client, stack: &mut Stack) -> Result<()> {
    if stack.external_networks.is_empty() {
        return Ok(());
    }
    let networks = client.networks.list_networks(api::network::ListRequest {}).await?.into_inner().networks;
    let local_networks = networks.into_iter().filter(|network| {
        network.stack.is_none() && ["bridge", "macvlan", "ipvlan"].contains(&network.driver.as_str())
    });
    let local_networks: BTreeSet<String> = local_networks.filter_map(|network| Some(network.network?.name)).collect();
    stack.external_networks.retain(|name| !local_networks.contains(name));
    for service in &mut stack.services {
        let key = service.key().to_owned();
        let NetworkMode::Networks(attachments) = &mut service.network else { continue };
        for attachment in attachments.iter_mut().filter(|attachment| local_networks.contains(&attachment.network)) {
            if !stack.networks.iter().any(|network| network.name == attachment.network) {
                attachment.local = true;
                // The managers register the service name only on networks that they manage, so add it as a container
                // alias here.
                attachment.aliases.push(key.clone());
            }
        }
    }
    Ok(())
}

/// Runs the node's preflight checks, so that a deployment that would fail is not started.
pub async fn preflight(client: &mut Client, stack: &Stack) -> Result<()> {
    let services = stack.services.iter().cloned().map(Into::into).collect();
    let reply = client.node.preflight(PreflightRequest { services }).await?.into_inner();
    reply.warnings.iter().for_each(|warning| options::warn(warning));
    let problems = reply.problems;
    if problems.is_empty() { Ok(()) } else { Err(Error::NotConverged(problems.join("\n"))) }
}

/// Returns the deployed services that are no longer in the Compose file. Without `remove`, warns about them and returns
/// none.
async fn orphans_to_remove(client: &mut Client, loaded: &LoadedProject, remove: bool) -> Result<Vec<String>> {
    let stack = loaded.name().to_owned();
    let services = client.control.list_services(ListServicesRequest { stack: Some(stack.clone()) }).await?;
    let known = loaded.all_services();
    let present = services.into_inner().services.into_iter().filter(|service| !service.removing);
    let keys: BTreeSet<String> = present.filter_map(|service| service.spec).filter_map(owner).collect();
    let orphans: Vec<String> = keys.difference(&known).cloned().collect();
    if remove || orphans.is_empty() {
        return Ok(orphans);
    }
    let ignored = loaded.project.environment.get("COMPOSE_IGNORE_ORPHANS");
    if ignored.is_none_or(|value| !surface::compose_bool(value)) {
        let names = orphans.join(", ");
        options::warn(&format!(
            "services {names} are no longer in the Compose file; remove them with --remove-orphans"
        ));
    }
    Ok(Vec::new())
}

/// Returns the service's key in the Compose file. For a `pre_start` step, returns the key of the service that owns it.
pub fn owner(spec: api::types::ServiceSpec) -> Option<String> {
    spec.step_of.or(spec.stack.map(|member| member.key))
}

/// Prints the steps that removing orphaned services would take.
pub async fn dry_run_orphans(client: &mut Client, loaded: &LoadedProject, remove: bool) -> Result<()> {
    let services = orphans_to_remove(client, loaded, remove).await?;
    if !services.is_empty() {
        let request = RemoveStackRequest { stack: loaded.name().to_owned(), services };
        dry_run::print(dry_run::plan(client, Change::RemoveStack(request)).await?);
    }
    Ok(())
}

/// Removes deployed services that are no longer in the Compose file. Without `remove`, only warns about them.
pub async fn handle_orphans(client: &mut Client, loaded: &LoadedProject, remove: bool) -> Result<()> {
    let stack = loaded.name().to_owned();
    let orphans = orphans_to_remove(client, loaded, remove).await?;
    if orphans.is_empty() {
        return Ok(());
    }
    let request = RemoveStackRequest { stack: stack.clone(), services: orphans.clone() };
    let version = client.control.remove_stack(request).await?.into_inner().version;
    down::wait(client, &stack, &orphans, version).await?;
    down::wait_for_containers(client, &stack, &orphans).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remove_orphans_flag_overrides_environment() {
        let environment = |value: &str| BTreeMap::from([("COMPOSE_REMOVE_ORPHANS".to_owned(), value.to_owned())]);
        let removes = |remove_orphans, environment: BTreeMap<String, String>| {
            CreateOptions { remove_orphans, ..CreateOptions::default() }.removes_orphans(&environment)
        };
        assert!(removes(None, environment("1")) && !removes(None, environment("0")) && !removes(None, BTreeMap::new()));
        assert!(removes(Some(true), environment("0")) && !removes(Some(false), environment("1")));
    }
}
