//! `orca stack deploy`.

use std::path::PathBuf;

use api::control::{ApplyStackRequest, Recreate};
use compose::routes;
use compose_spec::Project;
use model::{Service, ServiceSpec};

use crate::client::{Client, DaemonTarget, services};
use crate::commands::compose::{ProjectArgs, assume_yes};
use crate::commands::service;
use crate::error::{Error, Result};
use crate::output::{plan_summary, reporter};
use crate::registry::{ResolveImage, credentials_to_store, pin_images, pull_private};

/// Arguments of `orca stack deploy`.
#[derive(Debug, clap::Args)]
pub struct DeployArgs {
    /// Path to a Compose file, or "-" to read from stdin; later files override earlier ones
    #[arg(short, long, value_name = "FILE", required = true, value_delimiter = ',')]
    compose_file: Vec<PathBuf>,
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// Prune services that are no longer referenced
    #[arg(long)]
    prune: bool,
    /// Query the registry to resolve image digests: always, changed, never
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

/// Loads the Compose files and builds the request that deploys them as a stack. Image tags are resolved through the
/// managers and registries. Also returns the loaded project.
pub async fn build_request(
    client: &mut Client,
    files: &ProjectArgs,
    name: &str,
    prune: bool,
    resolve_image: ResolveImage,
    with_registry_auth: bool,
) -> Result<(ApplyStackRequest, Project)> {
    let loaded = files.as_stack().load(&[])?;
    let mut stack = loaded.cluster_stack()?;
    let keep_replicas = loaded.kept_replicas()?;
    compose::stack::apply_defaults(&mut stack, &loaded.project, name);

    routes::check_proxy_ports(&reporter::session(client), Some(&loaded.project), &stack.services).await?;
    let before = services::list_all(client, Some(name.to_owned())).await?;
    let before: Vec<ServiceSpec> = before.into_iter().map(|service| service.spec).collect();
    let pinned = pin_images(client, &mut stack.services, &before, resolve_image).await;
    pinned.map_err(|error| unbuilt_image(&loaded.project, &error).unwrap_or(error))?;
    let request = ApplyStackRequest {
        registry_credentials: credentials_to_store(&stack.services, with_registry_auth)?,
        stack: Some(stack.into()),
        recreate: Recreate::Changed.into(),
        remove_orphans: prune,
        start_stopped: true,
        keep_replicas,
        ..ApplyStackRequest::default()
    };
    Ok((request, loaded.project))
}

/// Returns an error that says how to build the image that `error` reports as missing, if `project` can build it.
fn unbuilt_image(project: &Project, error: &Error) -> Option<Error> {
    let Error::Daemon { message, missing: true, .. } = error else { return None };
    let parse = |name: &str| name.parse::<oci::Reference>().ok().map(oci::Reference::with_default_tag);
    let missing = parse(message.split_once("image ")?.1.split_whitespace().next()?.trim_end_matches(':'))?;

    let mut built = project.services().filter(|service| service.node.get("build").is_some());
    let service = built.find(|service| parse(&project.image_name(*service)).as_ref() == Some(&missing))?;
    let (at, path) = project.locate(service.name, &["build"], "");
    let cause = message.lines().next()?;
    Some(Error::Precondition(format!("{at}{path}: first build the image with `{}`\n{cause}", project.build_command())))
}

/// Deploys a stack and waits for it to converge.
pub async fn deploy(host: &DaemonTarget, args: DeployArgs) -> Result<()> {
    assume_yes(args.yes);
    let files = ProjectArgs::for_stack(args.compose_file, &args.stack);
    let mut client = Client::connect_or_start(host).await?;
    let (request, project) =
        build_request(&mut client, &files, &args.stack, args.prune, args.resolve_image, args.with_registry_auth)
            .await?;
    let names: Vec<String> =
        request.stack.iter().flat_map(|stack| &stack.services).map(|service| service.name.clone()).collect();
    let plan = compose::dry_run::plan(&reporter::session(&client), request.clone(), false).await;
    let plan = plan.map_err(|error| routes::locate_rejection(&project, error))?;
    let routed = request.stack.iter().flat_map(|stack| &stack.services).filter(|service| !service.routes.is_empty());
    let routed = routed.map(|service| service.name.clone()).collect();

    for network in request.stack.as_ref().map(|stack| stack.networks.as_slice()).unwrap_or_default() {
        client::networks::check_not_local(&mut client, &network.name).await?;
    }

    if args.with_registry_auth {
        let containers =
            request.stack.iter().flat_map(|stack| &stack.services).filter_map(|service| service.container.as_ref());
        let images = containers.map(|container| container.image.clone()).collect();
        pull_private(&mut client, images, !args.wait.shows_progress()).await?;
    }

    let since = client::services::apply_stack(&client, request).await.map_err(service::change_failed)?;
    plan_summary::print(&plan)?;
    let is_declared = |service: &Service| names.contains(&service.spec.name);
    let operation = service::Operation::Update;
    service::wait_for_stack(&mut client, &args.stack, is_declared, since, operation, &args.wait).await?;
    if args.wait.shows_progress() {
        routes::report_urls(&reporter::session(&client), routed).await;
    }
    Ok(())
}
