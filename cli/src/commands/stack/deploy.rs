//! `orca stack deploy`.

use std::path::PathBuf;

use api::control::{ApplyStackRequest, Recreate};
use client::releases::Baseline;
use compose::project::LoadedProject;
use compose::routes;
use compose::stack_build::BuiltImages;
use compose::withheld::{self, Purpose};
use model::Service;

use super::images::{self, ImageOptions};
use crate::client::{Client, DaemonTarget, services};
use crate::commands::compose::{ProjectArgs, assume_yes};
use crate::commands::service;
use crate::error::Result;
use crate::output::reporter;
use crate::registry::{ResolveImage, credentials, credentials_to_store, pull_private};

/// Arguments of `orca stack deploy`.
#[derive(Debug, clap::Args)]
pub struct DeployArgs {
    /// Proceed even if a protected path would also be served without its access rules
    #[arg(long)]
    allow_public: bool,
    /// Proceed even if a service would start without the data that it has written
    #[arg(long)]
    allow_storage_change: bool,
    /// Build the images on the cluster before deploying
    #[arg(long)]
    build: bool,
    /// Compose file, or "-" for standard input; later files override earlier ones
    #[arg(short, long, value_name = "FILE", required = true, value_delimiter = ',')]
    compose_file: Vec<PathBuf>,
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// With --build, run every step again, even if the source is unchanged
    #[arg(long, requires = "build")]
    no_cache: bool,
    /// Remove the services that the Compose file no longer has
    #[arg(long)]
    prune: bool,
    /// When to look up image digests in the registry: always, changed, never
    #[arg(long, value_enum, default_value_t, value_name = "WHEN", hide_possible_values = true)]
    resolve_image: ResolveImage,
    /// Store your registry credentials with the services, so that their nodes can pull the images
    #[arg(long)]
    with_registry_auth: bool,
    /// Use remote Compose files without asking for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Name of the stack
    stack: String,
}

/// Builds the request that deploys a project as a stack. Image tags are resolved through the managers and registries.
/// Also returns the images that were built.
pub async fn build_request(
    client: &mut Client,
    loaded: &LoadedProject,
    name: &str,
    prune: bool,
    image_options: ImageOptions,
    with_registry_auth: bool,
    purpose: Purpose,
) -> Result<(ApplyStackRequest, BuiltImages)> {
    let mut stack = loaded.cluster_stack(image_options.build)?;
    let keep_replicas = loaded.kept_replicas()?;
    compose::stack::apply_defaults(&mut stack, &loaded.project, name);
    withheld::resolve(&reporter::session(client), &loaded.project, &mut stack, purpose).await?;

    client::volume_sources::check(client, &stack.services).await?;
    routes::check_proxy_ports(&reporter::session(client), Some(&loaded.project), &stack.services).await?;
    let before = services::list_all(client, Some(name.to_owned())).await?;
    let built = images::pin(client, loaded, &mut stack.services, &before, image_options).await?;
    client::declared_volumes::check(client, &stack.services, credentials).await?;
    let request = ApplyStackRequest {
        registry_credentials: credentials_to_store(&stack.services, with_registry_auth)?,
        stack: Some(stack.into()),
        recreate: Recreate::Changed.into(),
        remove_orphans: prune,
        start_stopped: true,
        keep_replicas,
        ..ApplyStackRequest::default()
    };
    Ok((request, built))
}

/// Deploys a stack and waits for it to converge.
pub async fn deploy(host: &DaemonTarget, args: DeployArgs) -> Result<()> {
    assume_yes(args.yes);
    let files = ProjectArgs::for_stack(args.compose_file, &args.stack);
    let mut client = Client::connect_or_start(host).await?;
    let baseline = if args.build { Some(Baseline::read(&client, &args.stack).await?) } else { None };
    let options = ImageOptions {
        build: args.build,
        no_cache: args.no_cache,
        quiet: !args.wait.shows_progress(),
        resolve: args.resolve_image,
    };
    let loaded = files.load_stack(host)?;
    let (mut request, built) =
        build_request(&mut client, &loaded, &args.stack, args.prune, options, args.with_registry_auth, Purpose::Apply)
            .await?;
    request.allow_public = args.allow_public;
    request.allow_storage_change = args.allow_storage_change;

    let plan = preflight(&mut client, &loaded, &request, baseline, args.with_registry_auth, &args.wait).await?;
    submit(&mut client, request, plan, built, &args.wait).await
}

/// Validates the result of [`build_request`], pulls its private images, and returns its plan.
pub async fn preflight(
    client: &mut Client,
    loaded: &LoadedProject,
    request: &ApplyStackRequest,
    baseline: Option<Baseline>,
    with_registry_auth: bool,
    wait: &service::WaitFlags,
) -> Result<compose::Plan> {
    let plan = compose::dry_run::plan(&reporter::session(client), request.clone(), false).await;
    let plan = plan.map_err(|error| routes::locate_rejection(&loaded.project, error))?;

    for network in request.stack.as_ref().map(|stack| stack.networks.as_slice()).unwrap_or_default() {
        client::networks::check_not_local(client, &network.name).await?;
    }

    if with_registry_auth {
        let specs = request.stack.iter().flat_map(|stack| &stack.services).cloned().map(model::ServiceSpec::try_from);
        let specs = specs.collect::<Result<Vec<_>, api::Error>>()?;
        let containers = specs.iter().flat_map(model::ServiceSpec::containers);
        let images = containers.map(|container| container.image.clone()).collect();
        pull_private(client, images, !wait.shows_progress()).await?;
    }

    if let Some(baseline) = baseline {
        baseline.check(client).await?;
    }
    Ok(plan)
}

/// Applies a request that has passed [`preflight`], prints its changes, and waits for the verdict on its release.
pub async fn submit(
    client: &mut Client,
    request: ApplyStackRequest,
    plan: compose::Plan,
    built: BuiltImages,
    wait: &service::WaitFlags,
) -> Result<()> {
    let names: Vec<String> =
        request.stack.iter().flat_map(|stack| &stack.services).map(|service| service.name.clone()).collect();
    let routed = request.stack.iter().flat_map(|stack| &stack.services).filter(|service| !service.routes.is_empty());
    let routed = routed.map(|service| service.name.clone()).collect();

    let reply = client::services::apply_stack(client, request).await.map_err(service::change_failed)?;
    let tagged = built.tag(&reporter::session(client)).await;
    service::print_plan(&plan, wait)?;
    let is_declared = |service: &Service| names.contains(&service.spec.name);
    let change = service::StackChange {
        stack: &plan.name,
        release: reply.release,
        since: reply.version,
        operation: service::Operation::Update,
    };
    service::wait_for_stack(client, change, &plan.reply.services, is_declared, wait).await?;

    if wait.shows_progress() && !service::has_stack_display(wait) {
        routes::report_urls(&reporter::session(client), routed).await;
    }
    Ok(tagged?)
}
