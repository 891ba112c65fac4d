//! `orca compose down`: stops the application, dependents first, and removes its resources.

use std::time::Duration;

use clap::{Args, ValueEnum};
use compose::lifecycle::Lifecycle;
use compose::provider::ProviderAction;
use compose::teardown::{Images, Options, Teardown};

use super::project::ProjectArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::reporter;

/// Arguments of `orca down`.
#[derive(Debug, Default, Args)]
pub struct DownArgs {
    /// Also remove named and anonymous volumes (their data is lost)
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// Also remove services that the Compose file no longer has, and containers created by `compose run`
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true)]
    remove_orphans: bool,
    /// Also remove the services' images: "local" for images that were built for the project, or "all"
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
    /// Only images that were built for the project
    Local,
    /// All images used by the services
    All,
}

/// Stops and removes the application.
pub async fn down(host: &DaemonTarget, project: &ProjectArgs, args: DownArgs) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let file = target.file.as_ref();
    // Ask for confirmation even if `-p` names the project, because a remote Compose file determines which images and
    // volumes are removed.
    if let Some(file) = file.filter(|_| args.rmi.is_some() || args.volumes) {
        file.confirm()?;
    }

    let mut providers = target.providers()?;
    let client = Client::connect(host).await?;
    let session = reporter::session(&client);
    if let Some(file) = file {
        if args.volumes {
            compose::name_conflict::check_volume_removal(&session, &file.project, file.is_remote()).await?;
        }
        compose::name_conflict::check(&session, &file.project, file.is_remote()).await?;
    }

    let lifecycle =
        Lifecycle { session: &session, project: &target.name, timeout: args.timeout.map(Duration::from_secs) };
    let images = args.rmi.map(|which| match which {
        RemoveImages::Local => Images::Local,
        RemoveImages::All => Images::All,
    });
    let options = Options { volumes: args.volumes, remove_orphans: args.remove_orphans, images };
    let teardown = Teardown::plan(lifecycle, target.selection(), options).await?;

    if host.dry_run {
        let data = teardown.dry_run().await?;
        providers.shut_down_providers(ProviderAction::Down, true).await?;
        data.dry_run(&session);
        return Ok(());
    }

    teardown.remove_one_offs().await?;
    if target.named.is_empty() {
        let graph = target.selection().graph(teardown.view());
        providers.shut_down_dependent_providers(lifecycle, &graph, ProviderAction::Down).await?;
    }

    let data = teardown.remove_services().await?;
    providers.shut_down_providers(ProviderAction::Down, false).await?;
    Ok(data.remove(&session).await?)
}
