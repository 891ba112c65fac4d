//! `orca compose down`: stops the application, dependents first, and removes its resources.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, ValueEnum};
use compose::down::Removal;
use compose::{Session, containers};

use super::project::{LoadMode, ProjectArgs};
use super::provider;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{options, reporter};

/// Arguments of `orca down`.
#[derive(Debug, Default, Args)]
pub struct DownArgs {
    /// Also remove named and anonymous volumes (their data is lost)
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// Also remove services not defined in the Compose file, and containers created by `compose run`
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true)]
    remove_orphans: bool,
    /// Remove images used by services: "local" for images without a custom name, or "all"
    #[arg(long, value_name = "TYPE", value_enum, hide_possible_values = true)]
    rmi: Option<RemoveImages>,
    /// Seconds to wait after the stop signal before sending SIGKILL
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Services to remove (default: all)
    services: Vec<String>,
}

impl DownArgs {
    /// Returns arguments that remove the entire project, including orphans.
    pub fn with_orphans() -> Self {
        Self { remove_orphans: true, ..Self::default() }
    }
}

/// The images that `--rmi` removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RemoveImages {
    /// Only images that were built for the project and have no custom name
    Local,
    /// All images used by the services
    All,
}

/// Stops and removes the application.
pub async fn down(host: &DaemonTarget, project: &ProjectArgs, args: DownArgs) -> Result<()> {
    let name = project.name()?;
    // Ask for confirmation even if `-p` names the project, because a remote Compose file determines which images
    // `--rmi` removes.
    if args.rmi.is_some() && project.has_file()? {
        project.load_all_profiles()?.confirm()?;
    }
    let session = reporter::session(&*Client::connect(host).await?);
    // Ignore load errors, because the Compose file is optional with `-p`.
    if let Ok(loaded) = project.load_all_profiles() {
        compose::name_conflict::check(&session, &loaded.project, loaded.is_remote()).await?;
    }
    let mut split = provider::split(project, &args.services)?;
    let services = match split.only_providers {
        true => Vec::new(),
        false => services_to_remove(&session, project, &name, &args, &split.container_services).await?,
    };
    let images = match args.rmi {
        Some(which) => images_to_remove(&session, project, &name, &services, &args.services, which).await?,
        None => BTreeSet::new(),
    };
    let anonymous = match args.volumes {
        true => compose::down::anonymous_volumes(&session, &name, &services).await?,
        false => Vec::new(),
    };
    let removal = Removal {
        project: name,
        services,
        one_offs: args.remove_orphans,
        one_off_volumes: args.volumes,
        anonymous_volumes: anonymous,
        named_volumes: args.volumes && args.services.is_empty(),
        images,
        timeout: args.timeout.map(Duration::from_secs),
    };
    if host.dry_run {
        removal.dry_run_containers(&session).await?;
        split.shut_down_providers(provider::ProviderAction::Down, true).await?;
        return Ok(removal.dry_run_data(&session).await?);
    }
    removal.remove_one_offs(&session).await?;
    if args.services.is_empty() {
        split.shut_down_dependent_providers(&session, provider::ProviderAction::Down).await?;
    }
    removal.remove_services(&session).await?;
    split.shut_down_providers(provider::ProviderAction::Down, false).await?;
    Ok(removal.remove_data(&session).await?)
}

/// Returns the names of the images that `--rmi` removes.
///
/// The names come from the Compose file, which also lists services that have no containers any more. Without a file,
/// the names come from the containers.
async fn images_to_remove(
    session: &Session,
    project: &ProjectArgs,
    name: &str,
    keys: &[String],
    named: &[String],
    which: RemoveImages,
) -> Result<BTreeSet<String>> {
    let mut images = BTreeSet::new();
    if project.has_file()? {
        let mut selected = [keys, named].concat();
        if named.is_empty() {
            // Services of inactive profiles are included only if this command removes them.
            let active = project
                .load_with(LoadMode { no_consistency: true, inspect_only: true, ..LoadMode::default() })?
                .project;
            selected.extend(active.services().map(|service| service.name.to_owned()));
        }
        let project = project.load_all_profiles()?.project;
        for service in project.all_services() {
            if !selected.iter().any(|key| key == service.name) || service.node.get("provider").is_some() {
                continue;
            }
            match service.image() {
                Some(image) if which == RemoveImages::All => drop(images.insert(image.to_owned())),
                Some(_) => {}
                None => drop(images.insert(project.image_name(service))),
            }
        }
        return Ok(images);
    }
    for container in containers::list(session, name, &[], true).await? {
        let image = container.spec.as_ref().map(|spec| spec.image.clone()).unwrap_or_default();
        let is_local =
            ['-', '_'].iter().any(|separator| image == format!("{name}{separator}{}", containers::service(&container)));
        if keys.iter().any(|key| key == containers::service(&container)) && (is_local || which == RemoveImages::All) {
            images.insert(image);
        }
    }
    Ok(images)
}

/// Returns the keys of the services to remove: the named services, or else those in the Compose file. Without a file,
/// or with `--remove-orphans`, the default is all deployed services.
async fn services_to_remove(
    session: &Session,
    project: &ProjectArgs,
    name: &str,
    args: &DownArgs,
    named: &[String],
) -> Result<Vec<String>> {
    let running = compose::down::deployed_services(session, name).await?;
    if !named.is_empty() {
        // A service that is already removed is not an error.
        let (deployed, removed): (Vec<&String>, Vec<&String>) = named.iter().partition(|key| running.contains(key));
        project.require_services(removed.into_iter())?;
        return Ok(deployed.into_iter().cloned().collect());
    }
    if args.remove_orphans || !project.has_file()? {
        return Ok(running);
    }
    let known = project.load_all_profiles()?.all_services();
    let (kept, orphans): (Vec<String>, Vec<String>) = running.into_iter().partition(|key| known.contains(key));
    if !orphans.is_empty() {
        let names = orphans.join(", ");
        options::warn(&format!(
            "services {names} are not in the Compose file and were left running; use --remove-orphans to remove them"
        ));
    }
    Ok(kept)
}
