//! `orca compose build`, and the implicit builds of `up`, `create`, `run`, `watch` and `stack deploy`.

use std::collections::BTreeSet;

use api::image::{BuildDone, BuildStart};
use build_client::{BuildSources, Dockerfile, Fetcher, keeps_git_dir};
use clap::Args;
use compose::DryRunStep;
use compose::build::{BuildOptions, has_same_steps, ordered_builds};
use compose::project::LoadedProject;
use compose::stack_build::{BuiltImages, Target};
use compose_spec::BuildConfig;
use oci::manifest::Platform;

use super::image_report::{ImageReport, Outcome};
use super::project::{LoadMode, ProjectArgs};
use crate::client::{Client, DaemonTarget};
use crate::commands::build::{
    BuildJob, BuildProgress, Export, NamedContexts, ProgressMode, ShownSteps, SshAgent, execute, parse_caches,
    report_check, resolve_sources, source_date_epoch,
};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::options::warn;
use crate::output::{dry_run, progress, reporter};

/// Arguments of `orca compose build`.
#[derive(Debug, Args)]
pub struct BuildArgs {
    /// Set a build-time variable for all services; KEY alone takes its value from the environment
    #[arg(long, value_name = "KEY[=VALUE]")]
    build_arg: Vec<String>,
    /// Check the Dockerfiles for problems without building
    #[arg(long)]
    check: bool,
    /// Memory limit for RUN instructions
    #[arg(short, long, value_name = "BYTES", value_parser = flags::bytes)]
    memory: Option<u64>,
    /// Run every build step again, ignoring the cache
    #[arg(long)]
    no_cache: bool,
    /// Check the registry for newer base images
    #[arg(long)]
    pull: bool,
    /// Push service images after building them
    #[arg(long)]
    push: bool,
    /// Hide build output
    #[arg(short, long)]
    quiet: bool,
    /// Let RUN --mount=type=ssh use an SSH agent or keys: default, ID=SOCKET or ID=KEY[,KEY]
    #[arg(long, value_name = "ID[=SOCKET|KEY]")]
    ssh: Vec<String>,
    /// Also build direct and indirect dependencies
    #[arg(long)]
    with_dependencies: bool,
    /// Services to build (default: all)
    services: Vec<String>,
}

/// Command-line options that apply to every build in one invocation.
#[derive(Debug, Default)]
struct BuildOverrides {
    request: BuildOptions,
    push: bool,
    quiet: bool,
    ssh: Vec<String>,
    /// Whether plain progress goes to standard output. Implicit builds leave that stream to the containers.
    plain_to_stdout: bool,
}

impl BuildOverrides {
    fn mode(&self) -> ProgressMode {
        if self.quiet { ProgressMode::Quiet } else { ProgressMode::from_compose_style() }
    }
}

/// Runs `orca compose build`.
pub async fn build(host: &DaemonTarget, project: &ProjectArgs, args: BuildArgs) -> Result<()> {
    let no_deps = !args.with_dependencies;
    let loaded = project.load_with(LoadMode {
        services: args.services.clone(),
        no_deps,
        no_env_resolution: true,
        ..LoadMode::default()
    })?;

    let keys: BTreeSet<&str> = loaded.project.services().map(|service| service.name).collect();
    let request = BuildOptions {
        args: flags::environment(&args.build_arg, flags::variable)
            .map_err(|error| Error::Flag {
                flag: "--build-arg",
                value: args.build_arg.join(" "),
                reason: error.to_string(),
            })?
            .into_iter()
            .collect(),
        check: args.check,
        memory: args.memory,
        no_cache: args.no_cache,
        pull: args.pull,
        all_platforms: true,
    };
    let overrides =
        BuildOverrides { request, push: args.push, quiet: args.quiet, ssh: args.ssh, plain_to_stdout: true };

    let builds = ordered_builds(&loaded, |service| keys.contains(service.name))?;
    if builds.is_empty() {
        eprintln!("No services to build");
        return Ok(());
    }

    if host.dry_run {
        dry_run::print(builds.into_iter().map(|(_, build)| DryRunStep::new("Image", build.image, "Built")));
        return Ok(());
    }

    let mut client = Client::connect_or_start(host).await?;
    let mut checked = Ok(());
    for (index, (service, build)) in builds.iter().enumerate() {
        let done = build_service(&mut client, &loaded, service, build, &builds[..index], &overrides).await?;
        if overrides.request.check {
            checked = checked.and(report_check(&format!("[{service}] "), &done, overrides.mode()));
        }
    }
    checked
}

/// Builds the images of the services in `to_build`. Service images that they are based on are built first.
pub async fn build_services(
    client: &mut Client,
    loaded: &LoadedProject,
    to_build: &BTreeSet<String>,
    quiet: bool,
) -> Result<()> {
    let overrides = BuildOverrides { quiet, ..BuildOverrides::default() };
    let builds = ordered_builds(loaded, |service| to_build.contains(service.name))?;
    for (index, (service, build)) in builds.iter().enumerate() {
        build_service(client, loaded, service, build, &builds[..index], &overrides).await?;
    }
    Ok(())
}

/// Builds the images of a stack, and stores them on its managers.
pub async fn build_stack(
    client: &Client,
    loaded: &LoadedProject,
    targets: Vec<Target>,
    no_cache: bool,
    quiet: bool,
) -> Result<BuiltImages> {
    let request = BuildOptions { no_cache, ..BuildOptions::default() };
    let overrides = BuildOverrides { request, quiet, ..BuildOverrides::default() };
    let mut report = ImageReport::new(&targets, quiet);
    let mut built = BuiltImages::default();
    let mut earlier = Vec::<(BuildConfig, Platform)>::new();
    for target in targets {
        let mut digests = Vec::new();
        for (platform, node) in &target.platforms {
            let mut job = build_job(loaded, &target.service, &target.config, &overrides)?;
            built.prepare(&mut job.start, &target, platform);
            let mut manager = client.clone();
            if let Some(node) = node {
                manager = client.for_node(&node.to_string())?;
                // Managers do not forward the calls that export a cache.
                job.cache_to.clear();
            }

            let is_repeated = earlier.iter().any(|(build, on)| on == platform && has_same_steps(build, &target.config));
            earlier.push((target.config.clone(), platform.clone()));

            let service = format!("{} ({platform})", target.service);
            let mut display = BuildProgress::new(overrides.mode(), Some(service.as_str()));
            // With the cache, the managers would keep the deployed image, so `--no-cache` runs the steps for each.
            display.shown =
                if is_repeated && !job.start.no_cache { ShownSteps::Repeated } else { ShownSteps::WhileRunning };
            let done = execute(&mut manager, job, &mut display).await;
            digests.extend(done.map_err(|error| Error::Build { service, error: Box::new(error) })?.digest);
        }

        let name = target.config.image.clone();
        report.distributing(&name);
        let is_deployed = built.add(&reporter::session(client), target, digests).await?;
        report.done(&name, if is_deployed { Outcome::Unchanged } else { Outcome::Built });
    }

    built.check_permitted()?;
    Ok(built)
}

/// Builds the image of `service`. Steps that one of the `earlier` builds has run are neither run nor shown again.
async fn build_service(
    client: &mut Client,
    loaded: &LoadedProject,
    service: &str,
    build: &BuildConfig,
    earlier: &[(String, BuildConfig)],
    overrides: &BuildOverrides,
) -> Result<BuildDone> {
    let mut job = build_job(loaded, service, build, overrides)?;
    let mut display = BuildProgress::new(overrides.mode(), Some(service));
    display.plain_to_stdout = overrides.plain_to_stdout;
    if earlier.iter().any(|(_, other)| has_same_steps(other, build)) {
        display.shown = ShownSteps::Repeated;
        job.start.no_cache = false;
        job.start.no_cache_filter.clear();
    }

    let failed = |error: Error| Error::Build { service: service.to_owned(), error: Box::new(error) };
    let done = execute(client, job, &mut display).await.map_err(failed)?;
    if !overrides.quiet && !overrides.request.check {
        progress::done("Image", &build.image, "Built");
    }
    Ok(done)
}

fn build_job(
    loaded: &LoadedProject,
    service: &str,
    build: &BuildConfig,
    overrides: &BuildOverrides,
) -> Result<BuildJob> {
    let invalid = |error: Error| Error::Compose(format!("services.{service}.build: {error}"));
    let (cache_from, cache_to) = parse_caches(&build.cache_from, &build.cache_to).map_err(invalid)?;
    let request = compose::build::request(loaded, service, build, &overrides.request)?;
    let fetcher = Fetcher::for_user(warn).with_secrets(request.secrets.clone());

    let inline = build.dockerfile_inline.clone().map(String::into_bytes);
    let inline = inline.map(|text| Dockerfile { name: "dockerfile_inline".into(), text, path: None });
    let BuildSources { dockerfile, context, no_context_reason } =
        resolve_sources(&build.context, &build.dockerfile, inline, keeps_git_dir(&request.args), &fetcher)?;
    let contexts = build.contexts.iter().map(|(name, source)| (name.as_str(), source.as_str()));
    let NamedContexts { sources: contexts, files: mut trees, layouts } =
        NamedContexts::read(contexts, cache_from.len(), &fetcher)?;
    trees.extend(context.map(|context| (String::new(), context)));

    let agents =
        build.ssh.iter().chain(&overrides.ssh).map(|text| SshAgent::parse(text)).collect::<Result<Vec<_>>>()?;
    let source_date_epoch = source_date_epoch(&request.args)?;
    let start = BuildStart {
        dockerfile: dockerfile.text,
        name: dockerfile.name,
        contexts,
        source_date_epoch,
        context_error: no_context_reason,
        ssh: agents.iter().map(|agent| agent.id.clone()).collect(),
        ..request
    };

    // As in Compose, an image is pushed only if the service has an explicit `image` name.
    let is_named = loaded.project.services().any(|candidate| candidate.name == service && candidate.image().is_some());
    Ok(BuildJob {
        start,
        contexts: trees,
        layouts,
        agents,
        cache_from,
        cache_to,
        exports: vec![Export::image(overrides.push && is_named)],
        quiet: overrides.mode().is_quiet(),
    })
}
