//! `orca compose create`, and the flags that it shares with `up`.

use std::collections::BTreeSet;

use clap::Args;
use compose::create::{self, CreateOptions};
use compose::project::LoadedProject;
use compose::pull::ImageOptions;
use compose::{Hooks, Session};

use super::interrupt::unless_interrupted;
use super::project::ProjectArgs;
use super::{build, consent, pull};
use crate::client::{Client, DaemonTarget};
use crate::compat;
use crate::error::{Error, Result};
use crate::opts::ValueError;
use crate::output::{prompt, reporter, terminal};

/// Flags that control container creation, shared by `up` and `create`.
#[derive(Debug, Args)]
pub struct CreateFlags {
    /// When to pull images: always, missing, never, build, or policy (use each service's
    /// pull_policy)
    #[arg(long, value_enum, default_value_t, value_name = "POLICY", hide_possible_values = true)]
    pull: pull::PullFlag,
    /// Hide the progress of pulls
    #[arg(long)]
    quiet_pull: bool,
    /// Build images before creating containers, even if they exist
    #[arg(long, conflicts_with = "no_build")]
    build: bool,
    /// Do not build an image, even if it is missing
    #[arg(long)]
    no_build: bool,
    /// Hide build output
    #[arg(long)]
    quiet_build: bool,
    /// Scale a service to the given number of containers
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
    /// Replace containers even if nothing has changed
    #[arg(long, conflicts_with = "no_recreate")]
    force_recreate: bool,
    /// Keep existing containers, even outdated ones
    #[arg(long)]
    no_recreate: bool,
    /// Remove the containers of services that the Compose file no longer has
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = compat::go_bool)]
    pub remove_orphans: Option<bool>,
    /// Proceed even if a protected path would also be served without its access rules
    #[arg(long)]
    allow_public: bool,
    /// Answer yes to all: use remote Compose files, and recreate volumes whose definition has changed (their
    /// data is lost)
    #[arg(short, long, alias = "y")]
    pub yes: bool,
}

/// Arguments of `orca compose create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    create_flags: CreateFlags,
    /// Services to create (default: all)
    services: Vec<String>,
}

/// Creates the application's containers without starting them.
pub async fn create(host: &DaemonTarget, project: &ProjectArgs, args: CreateArgs) -> Result<()> {
    consent::assume_yes(args.create_flags.yes);
    let loaded = project.load(&args.services)?;
    let services = loaded.project.expand(&args.services);
    let options = CreateOptions { services: &services, no_start: true, ..args.create_flags.options() };
    let stack =
        compose::up::stack(&loaded, &options, host.dry_run, async || Client::connect_or_start(host).await).await?;

    let mut client = Client::connect_or_start(host).await?;
    let session = reporter::session(&client);
    if host.dry_run {
        return Ok(create::dry_run(&session, &loaded, stack, &options).await?);
    }

    let mut deployment = create::create(&mut client, &loaded, stack, &options).await?;
    unless_interrupted(deployment.wait_until_created(&session)).await
}

impl CreateFlags {
    /// Returns the options that these flags set.
    pub fn options(&self) -> CreateOptions<'_> {
        CreateOptions {
            images: ImageOptions {
                policy: self.pull.policy(),
                rebuilds: self.build,
                rebuilds_watched: false,
                no_build: self.no_build,
                quiet_pull: self.quiet_pull,
                quiet_build: self.quiet_build,
            },
            force_recreate: self.force_recreate,
            no_recreate: self.no_recreate,
            scale: &self.scale,
            remove_orphans: self.remove_orphans == Some(true),
            assume_yes: self.yes,
            allow_public: self.allow_public,
            ..CreateOptions::default()
        }
    }
}

/// Parses `SERVICE=NUMBER`.
pub fn parse_scale(text: &str) -> Result<(String, u32), ValueError> {
    let (service, number) = text.split_once('=').ok_or("expected SERVICE=NUMBER")?;
    let number = number.parse().map_err(|_| format!("invalid number of containers {number:?}"))?;
    Ok((service.to_owned(), number))
}

impl Hooks for Client {
    type Error = Error;

    fn session(&self) -> Session {
        reporter::session(self)
    }

    async fn pull_images(&self, loaded: &LoadedProject, keys: &BTreeSet<&str>, options: ImageOptions) -> Result<()> {
        pull::ensure_images(self, loaded, keys, options).await
    }

    async fn build_images(&mut self, loaded: &LoadedProject, keys: &BTreeSet<String>, quiet: bool) -> Result<()> {
        build::build_services(self, loaded, keys, quiet).await
    }

    fn confirm(&mut self, question: &str) -> Result<bool> {
        Ok(terminal::stdin_is_terminal() && prompt::confirm(question)?)
    }
}
