//! `orca compose up`: reconciles the application with its Compose file, and attaches to its containers unless detached.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, Recreate};
use clap::Args;
use model::Stack;

use super::attached::{AttachedApp, INTERRUPTED};
use super::converge::{WaitCondition, WaitStatus, evaluate};
use super::create::{CreateOptions, RecreateOptions, pin_to_local_node, preflight, reject_provider_deps};
use super::project::{LoadedProject, ProjectArgs};
use super::state::StateWatch;
use super::watch::{RebuildOptions, WatchSession};
use super::{attached, dry_run, failure_logs};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::progress::Progress;
use crate::plan::version_skew;

/// Arguments of `orca up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Detached mode: run containers in the background
    #[arg(short, long)]
    detach: bool,
    /// Wait for services to be running and healthy; implies --detach
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait, in seconds
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    #[command(flatten)]
    making: CreateOptions,
    /// Don't start the services that the named services depend on
    #[arg(long)]
    no_deps: bool,
    /// Recreate the dependencies of the named services, even if they haven't changed
    #[arg(long, conflicts_with = "no_recreate")]
    always_recreate_deps: bool,
    /// Recreate anonymous volumes instead of reusing those of the previous containers; the old volumes are kept
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    renew_anon_volumes: bool,
    /// Don't start the services after creating them
    #[arg(long, conflicts_with_all = ["wait", "abort_on_container_exit", "abort_on_container_failure", "exit_code_from"])]
    no_start: bool,
    /// Stop all containers if any container exits
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    abort_on_container_exit: bool,
    /// Stop all containers if any container exits with a non-zero code
    #[arg(long, conflicts_with_all = ["detach", "wait", "abort_on_container_exit"])]
    abort_on_container_failure: bool,
    /// Return the exit code of the selected service's container; implies --abort-on-container-exit unless
    /// --abort-on-container-failure is given
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["detach", "wait"])]
    exit_code_from: Option<String>,
    /// Seconds to wait after the stop signal before sending SIGKILL, when containers are replaced or stopped with
    /// Ctrl-C
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Restrict attaching to the specified services, even if their `attach` is false
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["detach", "wait", "attach_dependencies"])]
    attach: Vec<String>,
    /// Also attach to the log output of dependencies
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    attach_dependencies: bool,
    /// Do not attach (stream logs) to the specified services
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Watch local files and update the containers as configured in `develop.watch`
    #[arg(short, long, conflicts_with_all = ["detach", "wait", "no_start"])]
    watch: bool,
    /// Don't print the container name before each log line
    #[arg(long)]
    no_log_prefix: bool,
    /// Produce monochrome output
    #[arg(long)]
    no_color: bool,
    /// Show timestamps
    #[arg(long)]
    timestamps: bool,
    /// Services to start (default: all)
    services: Vec<String>,
}

/// Arguments of `orca compose scale`.
#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// Don't start the services that the named services depend on
    #[arg(long)]
    no_deps: bool,
    /// Number of containers for each service
    #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
}

/// Changes the number of containers of services.
pub async fn scale_services(host: &DaemonTarget, project: &ProjectArgs, args: ScaleArgs) -> Result<()> {
    let services: Vec<String> = args.scale.iter().map(|(service, _)| service.clone()).collect();
    let loaded = project.load(&services)?;
    let mut stack = loaded.stack(&services, args.no_deps, &args.scale)?;
    let mut client = Client::connect_or_start(host).await?;
    pin_to_local_node(&mut client, &mut stack).await?;
    preflight(&mut client, &stack).await?;
    let keys: Vec<String> = stack.services.iter().map(|service| service.key().to_owned()).collect();
    let request = ApplyStackRequest {
        stack: Some(stack.clone().into()),
        recreate: Recreate::Never.into(),
        remove_orphans: false,
        start_stopped: true,
        no_start: false,
        keep_replicas: stack
            .services
            .iter()
            .filter(|spec| !services.iter().any(|key| key == spec.owner()))
            .map(|spec| spec.key().to_owned())
            .collect(),
        ..ApplyStackRequest::default()
    };
    if host.dry_run {
        dry_run::print(dry_run::plan(&mut client, Change::ApplyStack(request)).await?);
        return Ok(());
    }
    version_skew::warn_for_stack(&mut client, &request).await?;
    let since = client.control.apply_stack(request).await?.into_inner().version;
    unless_interrupted(wait(&mut client, &stack.name, &keys, WaitCondition::Started, since, None)).await
}

/// Parses `SERVICE=NUMBER`.
pub fn parse_scale(text: &str) -> Result<(String, u32), String> {
    let (service, number) = text.split_once('=').ok_or("expected SERVICE=NUMBER")?;
    let number = number.parse().map_err(|_| format!("invalid number of containers {number:?}"))?;
    Ok((service.to_owned(), number))
}

/// Creates and starts the application.
pub async fn up(host: &DaemonTarget, project: &ProjectArgs, args: UpArgs) -> Result<()> {
    super::consent::assume_yes(args.making.yes);
    let loaded = project.load(&args.services)?;
    if loaded.project.services.is_empty() && !loaded.all_resources {
        let reason = "no service selected: the Compose file has no service without a profile; enable a profile with --profile NAME";
        return Err(Error::NotConverged(reason.into()));
    }
    let args = UpArgs { services: loaded.project.expand(&args.services), ..args };
    let before = async |part: Stack, provider: &compose_spec::Provider| match args.no_start {
        true => reject_provider_deps(part, provider).await,
        false => {
            args.making.start_provider_deps(&mut Client::connect_or_start(host).await?, &loaded, part, provider).await
        }
    };
    let stack =
        loaded.stack_with_providers(&args.services, args.no_deps, &args.making.scale, host.dry_run, before).await?;
    if let Some(service) = &args.exit_code_from
        && !stack.services.iter().any(|spec| spec.key() == service)
    {
        return Err(Error::NotFound { kind: "service", name: service.clone() });
    }
    let shown = attached_services(&args, &loaded, &stack)?;
    let watching = if args.watch { Some(WatchSession::new(&loaded)?) } else { None };
    let mut client = Client::connect_or_start(host).await?;
    let timeout = args.timeout.map(Duration::from_secs);
    let (dependencies, volumes) = (args.always_recreate_deps, args.renew_anon_volumes);
    let recreate_options = RecreateOptions { services: &args.services, dependencies, volumes, timeout };
    if host.dry_run {
        return args.making.dry_run(&mut client, &loaded, stack, !args.no_start, &recreate_options).await;
    }
    let deployment = args.making.create(&mut client, &loaded, stack, !args.no_start, &recreate_options).await?;
    let condition = match (args.no_start, args.wait) {
        (true, _) => WaitCondition::Created,
        (_, true) => WaitCondition::Serving,
        _ => WaitCondition::Started,
    };
    let mut wait_client = client.clone();
    if args.detach || args.wait || args.no_start {
        let wait_timeout = args.wait_timeout.map(Duration::from_secs);
        return unless_interrupted(deployment.wait(&mut wait_client, condition, wait_timeout)).await;
    }
    let options = attached::AttachOptions {
        awaited: awaited_services(&args, &shown, &deployment.stack),
        abort: match (args.abort_on_container_failure, args.abort_on_container_exit || args.exit_code_from.is_some()) {
            (true, _) => Some(attached::Abort::OnFailure),
            (_, true) => Some(attached::Abort::OnExit),
            _ => None,
        },
        exit_code_from: args.exit_code_from,
        prefix: !args.no_log_prefix,
        colour: !args.no_color,
        timestamps: args.timestamps,
        timeout,
        started_at: deployment.submitted_at,
        shown,
        named: args.services,
    };
    let mut foreground = AttachedApp::new(&client, &deployment.stack, options)?;
    let mut progress = Progress::new();
    let created = converge(
        &mut wait_client,
        &mut progress,
        &deployment.stack.name,
        &deployment.keys,
        WaitCondition::Created,
        deployment.since,
    );
    foreground.wait_created(created).await?;
    // Wait only for the start, because the attached output reports containers that fail.
    progress.stop_redrawing();
    foreground.wait_started(deployment.start(&mut wait_client, &mut progress, condition)).await?;
    let Some(watching) = watching else { return foreground.run().await };
    let quiet_build = args.making.quiet_build();
    tokio::select! {
        ended = foreground.run() => ended,
        failed = watching.run(&mut client, &loaded, RebuildOptions { quiet: quiet_build, prune: true }) => failed,
    }
}

/// Creates and starts the given services without attaching to them.
pub async fn start(client: &mut Client, loaded: &LoadedProject, services: &[String], quiet_build: bool) -> Result<()> {
    let create_options = CreateOptions::with_quiet_build(quiet_build);
    let mut provider_client = client.clone();
    let before = async |part: Stack, provider: &compose_spec::Provider| {
        create_options.start_provider_deps(&mut provider_client, loaded, part, provider).await
    };
    let stack = loaded.stack_with_providers(services, false, &[], false, before).await?;
    let recreate_options = RecreateOptions { services, ..RecreateOptions::default() };
    let deployment = create_options.create(client, loaded, stack, true, &recreate_options).await?;
    deployment.wait(client, WaitCondition::Started, None).await
}

/// Prints what [`start`] would do.
pub async fn dry_run_start(client: &mut Client, loaded: &LoadedProject, services: &[String]) -> Result<()> {
    let noop = async |_: Stack, _: &compose_spec::Provider| Ok(());
    let stack = loaded.stack_with_providers(services, false, &[], true, noop).await?;
    CreateOptions::with_quiet_build(true)
        .dry_run(client, loaded, stack, true, &RecreateOptions { services, ..RecreateOptions::default() })
        .await
}

/// Returns the services whose logs are shown, which includes their `pre_start` steps.
///
/// These are the `--attach` services if any are given. Otherwise they are the named services (or all), except those
/// with `attach: false`. `--no-attach` services are always excluded.
fn attached_services(args: &UpArgs, loaded: &LoadedProject, stack: &Stack) -> Result<BTreeSet<String>> {
    let keys: BTreeSet<String> = stack.services.iter().map(|service| service.owner().to_owned()).collect();
    if let Some(other) = args.attach.iter().find(|service| !keys.contains(*service)) {
        let reason = "not one of the services being started".into();
        return Err(Error::Flag { flag: "--attach", value: other.clone(), reason });
    }
    let mut shown = keys;
    if !args.attach.is_empty() {
        shown.retain(|key| args.attach.contains(key));
    } else {
        let silent = loaded.unattached_services();
        let named = |key: &String| args.services.is_empty() || args.attach_dependencies || args.services.contains(key);
        shown.retain(|key| named(key) && !silent.contains(key));
    }
    shown.retain(|key| !args.no_attach.contains(key));
    Ok(shown)
}

/// Returns the services whose exit ends an attached `up`. As in Compose, these are the named services, or else the
/// attached ones, or else all. Their dependencies keep running.
fn awaited_services(args: &UpArgs, shown: &BTreeSet<String>, stack: &Stack) -> BTreeSet<String> {
    let mut selected: BTreeSet<String> = args.services.iter().chain(&args.exit_code_from).cloned().collect();
    if args.services.is_empty() {
        selected.extend(shown.iter().cloned());
    }
    match selected.is_empty() {
        true => stack.services.iter().map(|service| service.owner().to_owned()).collect(),
        false => selected,
    }
}

/// Shows progress until the wait condition is met or the timeout expires.
pub async fn wait(
    client: &mut Client,
    stack: &str,
    keys: &[String],
    condition: WaitCondition,
    since: u64,
    wait_timeout: Option<Duration>,
) -> Result<()> {
    let mut progress = Progress::new();
    let result = with_timeout(wait_timeout, converge(client, &mut progress, stack, keys, condition, since)).await;
    progress.finish();
    result
}

/// Waits until the condition is met, reporting to an existing progress display.
pub async fn converge(
    client: &mut Client,
    progress: &mut Progress,
    stack: &str,
    keys: &[String],
    condition: WaitCondition,
    since: u64,
) -> Result<()> {
    let mut watch = StateWatch::open(client, stack).await.map_err(with_detached_notice)?;
    loop {
        let view = watch.next().await.map_err(with_detached_notice)?;
        progress.update(&view.tasks, &view.waiting);
        match evaluate(&view, keys, condition, since) {
            WaitStatus::Pending => {}
            WaitStatus::Reached => return Ok(()),
            WaitStatus::Failed(reason) => {
                return Err(Error::NotConverged(failure_logs::append_logs(client, stack, reason).await));
            }
        }
    }
}

/// The notice printed when the client stops waiting. The managers keep starting new containers in dependency order, but
/// do not start stopped ones.
const DETACHED_NOTICE: &str = "The operation is continuing in background: run `orca ps -a` to see its progress, and `orca up -d` to start any containers that are still stopped";

/// Appends a notice to a connection error, saying that the operation continues in the background.
pub fn with_detached_notice(error: Error) -> Error {
    match error {
        Error::Connect(error) => Error::NotConverged(format!("{error}. {DETACHED_NOTICE}")),
        other => other,
    }
}

/// Waits for an operation that runs in the background. Ctrl-C ends only the wait, and the returned error says so.
pub async fn unless_interrupted(wait: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::select! {
        done = wait => done,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Error::WaitFailed { reason: DETACHED_NOTICE.into(), code: INTERRUPTED, outcome: "interrupted" })
        }
    }
}

/// Runs `work` with an optional timeout.
pub async fn with_timeout(wait_timeout: Option<Duration>, work: impl Future<Output = Result<()>>) -> Result<()> {
    let Some(wait_timeout) = wait_timeout else { return work.await };
    tokio::time::timeout(wait_timeout, work).await.unwrap_or_else(|_| {
        let seconds = wait_timeout.as_secs();
        Err(Error::NotConverged(format!("the application was not ready within {seconds} s; see `orca ps -a`")))
    })
}
