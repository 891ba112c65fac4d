//! `orca stack deploy`.

use std::path::PathBuf;

use api::control::{ApplyStackRequest, Recreate};
use client::releases::Baseline;
use compose::project::LoadedProject;
use compose::routes;
use compose::stack_build::BuiltImages;
use compose::withheld::{self, Purpose};
use model::Service;

use super::images::{self, ImageOptions, ReleaseName};
use super::preview::PreviewTarget;
use crate::client::{Client, DaemonTarget, services};
use crate::commands::compose::{ProjectArgs, assume_yes};
use crate::commands::service;
use crate::error::Result;
use crate::output::format::{self, Format};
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
    /// Read variables from this file instead of .env; later files override earlier ones
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// With --preview, print its row of `stack ls` as 'json' or with a Go template, and nothing else
    #[arg(long, requires = "preview", value_parser = format::parse)]
    format: Option<Format>,
    /// Use the images of another stack's last successful release, or of the given one, and build nothing
    #[arg(long, value_name = "STACK[:RELEASE]", conflicts_with = "build")]
    images_from: Option<ReleaseName>,
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// With --build, run every step again, even if the source is unchanged
    #[arg(long, requires = "build")]
    no_cache: bool,
    /// Create or update the preview with this name instead of the stack itself, and print its URL
    #[arg(long, value_name = "NAME")]
    preview: Option<String>,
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
    image_options: ImageOptions<'_>,
    with_registry_auth: bool,
    purpose: Purpose,
) -> Result<(ApplyStackRequest, BuiltImages)> {
    let mut stack = loaded.cluster_stack(image_options.build || image_options.promotion.is_some())?;
    let keep_replicas = loaded.kept_replicas()?;
    compose::stack::apply_defaults(&mut stack, &loaded.project, name);
    withheld::resolve(&reporter::session(client), &loaded.project, &mut stack, purpose).await?;

    client::volume_sources::check(client, &stack.services).await?;
    routes::check_proxy_ports(&reporter::session(client), Some(&loaded.project), &stack.services).await?;
    let before = services::list_all(client, Some(name.to_owned())).await?;

    // An image that is built for a refused preview would outlast it.
    if image_options.build && before.is_empty() && model::preview::parent_of(name).is_some() {
        let unbuilt = ApplyStackRequest { stack: Some(stack.clone().into()), ..ApplyStackRequest::default() };
        plan(client, loaded, unbuilt).await?;
    }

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

/// Deploys a stack or one of its previews, and waits for it to converge.
pub async fn deploy(host: &DaemonTarget, args: DeployArgs) -> Result<()> {
    assume_yes(args.yes);
    let mut client = Client::connect_or_start(host).await?;
    let preview = PreviewTarget::find(&client, &args.stack, args.preview.as_deref()).await?;
    let name = preview.as_ref().map_or(&args.stack, |preview| &preview.stack);
    let baseline = if args.build { Some(Baseline::read(&client, name).await?) } else { None };

    let variables = preview.iter().flat_map(PreviewTarget::variables).collect();
    let files = ProjectArgs::for_stack(args.compose_file, name).with_environment(args.env_file, variables);
    let mut loaded = files.load_stack(host)?;
    if preview.is_some() {
        PreviewTarget::prepare(&mut loaded);
    }

    let promotion = match &args.images_from {
        Some(release) => Some(release.promote(&client, &mut loaded).await?),
        None => None,
    };
    let options = ImageOptions {
        build: args.build,
        no_cache: args.no_cache,
        check_restarts: !args.no_cache,
        quiet: !args.wait.shows_progress(),
        resolve: args.resolve_image,
        promotion: promotion.as_ref(),
    };
    let (mut request, built) =
        build_request(&mut client, &loaded, name, args.prune, options, args.with_registry_auth, Purpose::Apply).await?;
    request.allow_public = args.allow_public;
    request.allow_storage_change = args.allow_storage_change;

    let mut plan = preflight(&mut client, &loaded, &request, baseline, args.with_registry_auth, &args.wait).await?;
    if args.format.is_some() {
        plan.reply = Default::default();
    }

    let result = submit(&mut client, request, plan, built, &args.wait).await;
    match preview {
        Some(preview) => preview.conclude(&client, result, args.format.as_ref()).await,
        None => result,
    }
}

async fn plan(client: &Client, loaded: &LoadedProject, request: ApplyStackRequest) -> Result<compose::Plan> {
    let plan = compose::dry_run::plan(&reporter::session(client), request, false).await;
    Ok(plan.map_err(|error| routes::locate_rejection(&loaded.project, error))?)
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
    let plan = plan(client, loaded, request.clone()).await?;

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
    // The managers add the jobs that scrub a preview's data.
    let is_declared = |service: &Service| {
        names.contains(&service.spec.name)
            || service.spec.preview().is_some() && !service.removing && !service.retiring && !service.spec.is_derived()
    };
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
