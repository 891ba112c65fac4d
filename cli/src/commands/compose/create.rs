//! `orca compose create`, and the flags that it shares with `up`.

use std::collections::BTreeSet;

use clap::Args;
use client::images::find_image;
use compose::create::{CreateOptions, PreparedRequest, RecreateOptions};
use compose::orphans::OrphanPolicy;
use compose::project::LoadedProject;
use compose::pull::{ImplicitPull, images_to_pull};
use compose::{Deployment, Hooks, PendingImages, settings};
use model::{Dependency, DependencyCondition, Stack};

use super::interrupt::unless_interrupted;
use super::project::ProjectArgs;
use super::{build, consent, pull};
use crate::client::{Client, DaemonTarget};
use crate::compat;
use crate::error::{Error, Result};
use crate::opts::ValueError;
use crate::output::{reporter, terminal};

/// Flags that control container creation, shared by `up` and `create`.
#[derive(Debug, Default, Args)]
pub struct CreateFlags {
    /// Pull images before creating containers: always, missing, never, build, or policy (use each service's
    /// pull_policy)
    #[arg(long, value_enum, default_value_t, value_name = "POLICY", hide_possible_values = true)]
    pull: pull::PullFlag,
    /// Pull without printing progress information
    #[arg(long)]
    quiet_pull: bool,
    #[command(flatten)]
    build: build::BuildFlags,
    /// Scale a service to the given number of containers
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    pub scale: Vec<(String, u32)>,
    /// Recreate containers even if their configuration and image haven't changed
    #[arg(long, conflicts_with = "no_recreate")]
    force_recreate: bool,
    /// Don't recreate existing containers, even if their configuration has changed
    #[arg(long)]
    no_recreate: bool,
    /// Remove containers for services not defined in the Compose file
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = compat::go_bool)]
    remove_orphans: Option<bool>,
    /// Assume yes to all prompts: use remote Compose files, and recreate volumes whose definition has changed (their
    /// data is lost)
    #[arg(short, long, alias = "y")]
    pub yes: bool,
    /// See [`CreateOptions::defer_start`].
    #[arg(skip)]
    pub defer_start: bool,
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
    let args = CreateArgs { services: loaded.project.expand(&args.services), ..args };
    let stack = loaded
        .stack_with_providers(&args.services, false, &args.create_flags.scale, host.dry_run, reject_provider_deps)
        .await?;
    let mut client = Client::connect_or_start(host).await?;
    let recreate_options = RecreateOptions { services: &args.services, ..RecreateOptions::default() };
    if host.dry_run {
        return args.create_flags.dry_run(&mut client, &loaded, stack, false, &recreate_options).await;
    }

    let mut deployment = args.create_flags.create(&mut client, &loaded, stack, false, &recreate_options).await?;
    unless_interrupted(deployment.wait_until_created(&reporter::session(&client))).await
}

/// Returns the `ApplyStack` request that `up` would send for a project, and the steps that `up` would perform before
/// sending it. Makes no changes.
pub async fn prepare_request(
    client: &mut Client,
    project: &ProjectArgs,
) -> Result<(PreparedRequest, compose_spec::Project)> {
    let loaded = project.load(&[])?;
    let needs_providers = !loaded.providers()?.is_empty() || !compose_spec::models(&loaded.project).is_empty();
    if needs_providers {
        let instead =
            "their results are known only when they run; use `orca up --dry-run` to preview the other changes".into();
        return Err(Error::Unsupported { what: "a plan with providers or models".into(), instead });
    }

    let stack = loaded.stack(&[], false, &[])?;
    let flags = CreateFlags { yes: true, ..CreateFlags::default() };
    let session = reporter::session(client);
    let recreate = RecreateOptions::default();
    let app = loaded.application()?;
    let options = flags.options(&loaded, true, &recreate);
    let mut hooks = CliHooks { client, loaded: &loaded, flags: &flags };
    let prepared = compose::create::prepare(&session, &mut hooks, app, stack, &options).await?;
    Ok((prepared, loaded.project))
}

/// Returns the error for a provider service that depends on containers. Commands that start no containers cannot run
/// such a provider.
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

/// Creates and starts the given services without attaching to them.
pub async fn start(
    client: &mut Client,
    loaded: &LoadedProject,
    services: &[String],
    create_options: CreateFlags,
) -> Result<()> {
    let mut provider_client = client.clone();
    let before = async |part: Stack, provider: &compose_spec::Provider| {
        create_options.start_provider_deps(&mut provider_client, loaded, part, provider).await
    };
    let stack = loaded.stack_with_providers(services, false, &[], false, before).await?;
    let recreate_options = RecreateOptions { services, ..RecreateOptions::default() };
    let deployment = create_options.create(client, loaded, stack, true, &recreate_options).await?;
    Ok(deployment.create_and_start(&reporter::session(client), false).await?)
}

/// Prints what [`start`] would do.
pub async fn dry_run_start(client: &mut Client, loaded: &LoadedProject, services: &[String]) -> Result<()> {
    let noop = async |_: Stack, _: &compose_spec::Provider| Ok::<(), Error>(());
    let stack = loaded.stack_with_providers(services, false, &[], true, noop).await?;
    CreateFlags::with_quiet_build(true)
        .dry_run(client, loaded, stack, true, &RecreateOptions { services, ..RecreateOptions::default() })
        .await
}

impl CreateFlags {
    /// Starts the containers that a provider depends on, and waits until the provider's `depends_on` conditions are
    /// met. `part` is the subset of the project that contains those containers.
    pub async fn start_provider_deps(
        &self,
        client: &mut Client,
        loaded: &LoadedProject,
        part: Stack,
        provider: &compose_spec::Provider,
    ) -> Result<()> {
        let services: Vec<String> = provider.depends_on.iter().map(|(service, _)| service.clone()).collect();
        // Do not pass on `--force-recreate`. It is applied later, when the whole project is created.
        let options = Self {
            pull: self.pull,
            quiet_pull: self.quiet_pull,
            build: self.build,

            no_recreate: self.no_recreate,
            yes: self.yes,
            ..Self::default()
        };

        let recreate_options = RecreateOptions { services: &services, ..RecreateOptions::default() };
        let mut deployment = options.create(client, loaded, part, true, &recreate_options).await?;
        let need = |(service, condition): &(String, DependencyCondition)| {
            (service.clone(), Dependency { condition: *condition, restart: false, required: true })
        };
        deployment.await_dependencies(&provider.service, provider.depends_on.iter().map(need).collect());
        Ok(deployment.create_and_start(&reporter::session(client), false).await?)
    }

    /// Runs the providers of the given services, after the containers that they depend on have started, and returns the
    /// stack to create.
    pub async fn stack(
        &self,
        host: &DaemonTarget,
        loaded: &LoadedProject,
        services: &[String],
        no_deps: bool,
    ) -> Result<Stack> {
        let before = async |part: Stack, provider: &compose_spec::Provider| {
            self.start_provider_deps(&mut Client::connect_or_start(host).await?, loaded, part, provider).await
        };
        loaded.stack_with_providers(services, no_deps, &self.scale, host.dry_run, before).await
    }

    /// Returns the flags that `compose scale` implies.
    pub fn for_scale(scale: Vec<(String, u32)>) -> Self {
        Self { scale, ..Self::default() }
    }

    /// Returns the flags with which `compose run` creates the dependencies of its service.
    pub fn for_run(pull: pull::PullFlag, quiet_pull: bool, build: build::BuildFlags, remove_orphans: bool) -> Self {
        Self { pull, quiet_pull, build, remove_orphans: Some(remove_orphans), ..Self::default() }
    }

    /// Returns the default flags, except that `quiet_build` is set as given.
    pub fn with_quiet_build(quiet_build: bool) -> Self {
        let build = build::BuildFlags { quiet_build, ..build::BuildFlags::default() };
        Self { build, ..Self::default() }
    }

    /// Applies `COMPOSE_REMOVE_ORPHANS` unless the flag is given. As in Compose, `up` does this but `create` does not.
    ///
    /// # Errors
    /// Fails if orphans are to be both removed and ignored.
    pub fn apply_orphan_variables(&mut self, loaded: &LoadedProject) -> Result<()> {
        let variable = settings::get("COMPOSE_REMOVE_ORPHANS").is_some_and(|value| compat::compose_bool(&value));
        if *self.remove_orphans.get_or_insert(variable) && ignores_orphans(loaded) {
            return Err(Error::Compose(
                "cannot combine COMPOSE_IGNORE_ORPHANS and --remove-orphans; unset one of them".into(),
            ));
        }
        Ok(())
    }

    fn pull_plan(&self) -> ImplicitPull {
        ImplicitPull { policy: self.pull.policy(), rebuilds: self.build.build }
    }

    /// Returns the flags with which `watch` recreates containers after a rebuild, even if their image is unchanged.
    pub fn for_rebuild(quiet_build: bool) -> Self {
        Self { force_recreate: true, ..Self::with_quiet_build(quiet_build) }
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
        stack: Stack,
        start: bool,
        recreate: &RecreateOptions<'_>,
    ) -> Result<Deployment> {
        let session = reporter::session(client);
        let app = loaded.application()?;
        let options = self.options(loaded, start, recreate);
        let mut hooks = CliHooks { client, loaded, flags: self };
        compose::create::create(&session, &mut hooks, app, stack, &options).await
    }

    /// Prints the steps that creating the stack would take.
    pub async fn dry_run(
        &self,
        client: &mut Client,
        loaded: &LoadedProject,
        stack: Stack,
        start: bool,
        recreate: &RecreateOptions<'_>,
    ) -> Result<()> {
        let session = reporter::session(client);
        let app = loaded.application()?;
        let options = self.options(loaded, start, recreate);
        let mut hooks = CliHooks { client, loaded, flags: self };
        compose::create::dry_run(&session, &mut hooks, app, stack, &options).await
    }

    fn options<'a>(
        &'a self,
        loaded: &LoadedProject,
        start: bool,
        recreate: &'a RecreateOptions<'a>,
    ) -> CreateOptions<'a> {
        let orphans = if self.remove_orphans == Some(true) {
            OrphanPolicy::Remove
        } else if ignores_orphans(loaded) {
            OrphanPolicy::Ignore
        } else {
            OrphanPolicy::Warn
        };

        CreateOptions {
            start,
            defer_start: self.defer_start,
            force_recreate: self.force_recreate,
            no_recreate: self.no_recreate,
            scale: &self.scale,
            orphans,
            assume_yes: self.yes,
            recreate,
        }
    }
}

fn ignores_orphans(loaded: &LoadedProject) -> bool {
    loaded.project.environment.get("COMPOSE_IGNORE_ORPHANS").is_some_and(|value| compat::compose_bool(value))
}

/// Parses `SERVICE=NUMBER`.
pub fn parse_scale(text: &str) -> Result<(String, u32), ValueError> {
    let (service, number) = text.split_once('=').ok_or("expected SERVICE=NUMBER")?;
    let number = number.parse().map_err(|_| format!("invalid number of containers {number:?}"))?;
    Ok((service.to_owned(), number))
}

/// The CLI's implementation of [`Hooks`]: pulls images, builds images and prompts the user for `compose::create`.
struct CliHooks<'a> {
    client: &'a mut Client,
    loaded: &'a LoadedProject,
    flags: &'a CreateFlags,
}

impl CliHooks<'_> {
    async fn services_to_build(&self, keys: &BTreeSet<&str>) -> Result<BTreeSet<String>> {
        if self.flags.build.no_build {
            return Ok(BTreeSet::new());
        }
        let rebuild = self.flags.build.build || self.flags.pull == pull::PullFlag::Build;
        Ok(compose::build::services_to_build(self.client, self.loaded, keys, rebuild).await?)
    }
}

impl Hooks for CliHooks<'_> {
    type Error = Error;

    async fn ensure_images(&mut self, keys: &BTreeSet<&str>) -> Result<()> {
        pull::ensure_images(self.client, self.loaded, keys, self.flags.pull_plan(), self.flags.quiet_pull).await?;
        let services = self.services_to_build(keys).await?;
        build::build_services(self.client, self.loaded, &services, self.flags.quiet_build()).await
    }

    async fn pending_images(&mut self, keys: &BTreeSet<&str>) -> Result<PendingImages> {
        let to_pull = images_to_pull(self.client, self.loaded, keys, self.flags.pull_plan()).await?;
        let built = self.services_to_build(keys).await?;
        let services = self.loaded.project.services().filter(|service| built.contains(service.name));
        let to_build: BTreeSet<String> = services.map(|service| self.loaded.project.image_name(service)).collect();

        // A dry run cannot know whether a pull would succeed, so it reports the build.
        Ok(PendingImages { to_pull: &to_pull - &to_build, to_build })
    }

    async fn image_id(&mut self, image: &str) -> Result<Option<String>> {
        Ok(find_image(self.client, image).await?.map(|found| found.id))
    }

    async fn image_volumes(&mut self, image: &str) -> Result<Vec<String>> {
        let found = find_image(self.client, image).await?.unwrap_or_default();
        let document: serde_json::Value = serde_json::from_str(&found.config_json).unwrap_or_default();
        let volumes = document["config"]["Volumes"].as_object().into_iter().flatten();
        Ok(volumes.map(|(path, _)| model::clean_container_path(path)).collect())
    }

    fn confirm(&mut self, question: &str) -> Result<bool> {
        Ok(terminal::stdin_is_terminal() && terminal::confirm(question)?)
    }
}
