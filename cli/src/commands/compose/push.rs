//! `orca compose push`.

use clap::Args;
use compose::DryRunStep;
use compose::project::LoadedProject;

use super::project::{LoadMode, ProjectArgs};
use crate::client::{Client, DaemonTarget};
use crate::error::{Result, combine_errors};
use crate::output::dry_run;
use crate::output::options::{self, Style};
use crate::registry;

/// Arguments of `orca compose push`.
#[derive(Debug, Args)]
pub struct PushArgs {
    /// Push what is available, and only warn about images that fail
    #[arg(long)]
    ignore_push_failures: bool,
    /// Also push the images of dependencies
    #[arg(long)]
    include_deps: bool,
    /// Hide the progress of pushes
    #[arg(short, long)]
    quiet: bool,
    /// Services to push (default: all)
    services: Vec<String>,
}

/// Pushes the images of services that have a `build` section. As in Docker, the images of other services are skipped,
/// because those images came from a registry.
pub async fn push(host: &DaemonTarget, project: &ProjectArgs, args: PushArgs) -> Result<()> {
    let mode = LoadMode {
        services: args.services.clone(),
        no_deps: !args.include_deps,
        no_env_resolution: true,
        ..LoadMode::default()
    };

    let loaded = project.load_with(mode)?;
    let failures = push_all(host, &loaded, args.quiet).await?;
    if args.ignore_push_failures {
        failures.iter().for_each(|failure| options::warn(failure));
        return Ok(());
    }
    combine_errors(failures)
}

/// Pushes the images of services that have a `build` section, and only warns about failures.
pub async fn push_built_images(host: &DaemonTarget, loaded: &LoadedProject) -> Result<()> {
    if loaded.project.services().any(|service| service.node.get("build").is_some()) {
        push_all(host, loaded, false).await?.iter().for_each(|failure| options::warn(failure));
    }
    Ok(())
}

async fn push_all(host: &DaemonTarget, loaded: &LoadedProject, quiet: bool) -> Result<Vec<String>> {
    let mut client = Client::connect(host).await?;
    let report = |service: &str, status: &str| match options::style() {
        Style::Quiet => {}
        _ if quiet => {}
        Style::Json => eprintln!("{}", serde_json::json!({ "id": service, "status": "Working", "text": status })),
        _ => eprintln!(" {service} {status}"),
    };

    let mut failures = Vec::new();
    for service in loaded.project.services() {
        let image = service.image().filter(|_| service.node.get("build").is_some());
        let Some(image) = image else {
            report(service.name, "Skipped");
            continue;
        };

        if host.dry_run {
            dry_run::print([DryRunStep::new("Image", image, "Pushed")]);
            continue;
        }

        report(service.name, "Pushing");
        match registry::push_image(&mut client, image, quiet).await {
            Ok(()) => report(service.name, "Pushed"),
            Err(error) => {
                report(service.name, "Error");
                failures.push(format!("service {}: {error}", service.name));
            }
        }
    }
    Ok(failures)
}
