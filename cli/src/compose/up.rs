//! `orca compose up`: reconciles the application with its Compose file, and attaches to its containers unless detached.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, Recreate};
use clap::Args;
use model::Stack;

use super::converge::{Goal, Verdict, judge};
use super::foreground::{Foreground, INTERRUPTED};
use super::making::{Anew, Making, pin, preflight, unstarted};
use super::project::{Loaded, ProjectArgs};
use super::view::Watch;
use super::watch::{Rebuilding, Watching};
use super::{dry_run, foreground, words};
use crate::client::{Client, Host};
use crate::error::{Error, Result};
use crate::output::progress::Progress;
use crate::plan::ignored;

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
    making: Making,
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
    #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = scale)]
    scale: Vec<(String, u32)>,
}

/// Changes the number of containers of services.
pub async fn scale_services(host: &Host, project: &ProjectArgs, args: ScaleArgs) -> Result<()> {
    let services: Vec<String> = args.scale.iter().map(|(service, _)| service.clone()).collect();
    let loaded = project.load(&services)?;
    let mut stack = loaded.stack(&services, args.no_deps, &args.scale)?;
    let mut client = Client::connect_or_start(host).await?;
    pin(&mut client, &mut stack).await?;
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
        dry_run::tell(dry_run::plan(&mut client, Change::ApplyStack(request)).await?);
        return Ok(());
    }
    ignored::warn_of_stack(&mut client, &request).await?;
    let since = client.control.apply_stack(request).await?.into_inner().version;
    unless_interrupted(wait(&mut client, &stack.name, &keys, Goal::Started, since, None)).await
}

/// Parses `SERVICE=NUMBER`.
pub fn scale(text: &str) -> Result<(String, u32), String> {
    let (service, number) = text.split_once('=').ok_or("expected SERVICE=NUMBER")?;
    let number = number.parse().map_err(|_| format!("invalid number of containers {number:?}"))?;
    Ok((service.to_owned(), number))
}

/// Creates and starts the application.
pub async fn up(host: &Host, project: &ProjectArgs, args: UpArgs) -> Result<()> {
    super::consent::assume_yes(args.making.yes);
    let loaded = project.load(&args.services)?;
    if loaded.project.services.is_empty() && !loaded.all_resources {
        let reason = "no service selected: the Compose file has no service without a profile; enable a profile with --profile NAME";
        return Err(Error::NotConverged(reason.into()));
    }
    let args = UpArgs { services: loaded.project.expand(&args.services), ..args };
    let before = async |part: Stack, provider: &compose_spec::Provider| match args.no_start {
        true => unstarted(part, provider).await,
        false => args.making.bring(&mut Client::connect_or_start(host).await?, &loaded, part, provider).await,
    };
    let stack = loaded.provided(&args.services, args.no_deps, &args.making.scale, host.dry_run, before).await?;
    if let Some(service) = &args.exit_code_from
        && !stack.services.iter().any(|spec| spec.key() == service)
    {
        return Err(Error::NotFound { kind: "service", name: service.clone() });
    }
    let shown = shown(&args, &loaded, &stack)?;
    let watching = if args.watch { Some(Watching::begin(&loaded)?) } else { None };
    let mut client = Client::connect_or_start(host).await?;
    let timeout = args.timeout.map(Duration::from_secs);
    let (dependencies, volumes) = (args.always_recreate_deps, args.renew_anon_volumes);
    let anew = Anew { services: &args.services, dependencies, volumes, timeout };
    if host.dry_run {
        return args.making.foresee(&mut client, &loaded, stack, !args.no_start, &anew).await;
    }
    let made = args.making.make(&mut client, &loaded, stack, !args.no_start, &anew).await?;
    let goal = match (args.no_start, args.wait) {
        (true, _) => Goal::Created,
        (_, true) => Goal::Serving,
        _ => Goal::Started,
    };
    let mut own = client.clone();
    if args.detach || args.wait || args.no_start {
        let patience = args.wait_timeout.map(Duration::from_secs);
        return unless_interrupted(made.wait(&mut own, goal, patience)).await;
    }
    let options = foreground::Options {
        awaited: awaited(&args, &shown, &made.stack),
        abort: match (args.abort_on_container_failure, args.abort_on_container_exit || args.exit_code_from.is_some()) {
            (true, _) => Some(foreground::Abort::OnFailure),
            (_, true) => Some(foreground::Abort::OnExit),
            _ => None,
        },
        exit_code_from: args.exit_code_from,
        prefix: !args.no_log_prefix,
        colour: !args.no_color,
        timestamps: args.timestamps,
        timeout,
        started_at: made.at,
        shown,
        named: args.services,
    };
    let mut foreground = Foreground::begin(&client, &made.stack, options)?;
    let mut progress = Progress::new();
    let created = converge(&mut own, &mut progress, &made.stack.name, &made.keys, Goal::Created, made.since);
    foreground.prepare(created).await?;
    // Wait only for the start, because the attached output reports containers that fail.
    progress.rest();
    foreground.start(made.start(&mut own, &mut progress, goal)).await?;
    let Some(watching) = watching else { return foreground.stay().await };
    let quiet_build = args.making.quiet_build();
    tokio::select! {
        ended = foreground.stay() => ended,
        failed = watching.follow(&mut client, &loaded, Rebuilding { quiet: quiet_build, prune: true }) => failed,
    }
}

/// Creates and starts the given services without attaching to them.
pub async fn start(client: &mut Client, loaded: &Loaded, services: &[String], quiet_build: bool) -> Result<()> {
    let making = Making::silent(quiet_build);
    let mut beside = client.clone();
    let before =
        async |part: Stack, provider: &compose_spec::Provider| making.bring(&mut beside, loaded, part, provider).await;
    let stack = loaded.provided(services, false, &[], false, before).await?;
    let anew = Anew { services, ..Anew::default() };
    let made = making.make(client, loaded, stack, true, &anew).await?;
    made.wait(client, Goal::Started, None).await
}

/// Prints what [`start`] would do.
pub async fn foresee(client: &mut Client, loaded: &Loaded, services: &[String]) -> Result<()> {
    let nobody = async |_: Stack, _: &compose_spec::Provider| Ok(());
    let stack = loaded.provided(services, false, &[], true, nobody).await?;
    Making::silent(true).foresee(client, loaded, stack, true, &Anew { services, ..Anew::default() }).await
}

/// Returns the services whose logs are shown, which includes their `pre_start` steps.
///
/// These are the `--attach` services if any are given. Otherwise they are the named services (or all), except those
/// with `attach: false`. `--no-attach` services are always excluded.
fn shown(args: &UpArgs, loaded: &Loaded, stack: &Stack) -> Result<BTreeSet<String>> {
    let keys: BTreeSet<String> = stack.services.iter().map(|service| service.owner().to_owned()).collect();
    if let Some(other) = args.attach.iter().find(|service| !keys.contains(*service)) {
        let reason = "not one of the services being started".into();
        return Err(Error::Flag { flag: "--attach", value: other.clone(), reason });
    }
    let mut shown = keys;
    if !args.attach.is_empty() {
        shown.retain(|key| args.attach.contains(key));
    } else {
        let silent = loaded.silent_services();
        let named = |key: &String| args.services.is_empty() || args.attach_dependencies || args.services.contains(key);
        shown.retain(|key| named(key) && !silent.contains(key));
    }
    shown.retain(|key| !args.no_attach.contains(key));
    Ok(shown)
}

/// Returns the services whose exit ends an attached `up`. As in Compose, these are the named services, or else the
/// attached ones, or else all. Their dependencies keep running.
fn awaited(args: &UpArgs, shown: &BTreeSet<String>, stack: &Stack) -> BTreeSet<String> {
    let mut chosen: BTreeSet<String> = args.services.iter().chain(&args.exit_code_from).cloned().collect();
    if args.services.is_empty() {
        chosen.extend(shown.iter().cloned());
    }
    match chosen.is_empty() {
        true => stack.services.iter().map(|service| service.owner().to_owned()).collect(),
        false => chosen,
    }
}

/// Shows progress until the wait condition is met or the timeout expires.
pub async fn wait(
    client: &mut Client,
    stack: &str,
    keys: &[String],
    goal: Goal,
    since: u64,
    patience: Option<Duration>,
) -> Result<()> {
    let mut progress = Progress::new();
    let result = within(patience, converge(client, &mut progress, stack, keys, goal, since)).await;
    progress.finish();
    result
}

/// Waits until the condition is met, reporting to an existing progress display.
pub async fn converge(
    client: &mut Client,
    progress: &mut Progress,
    stack: &str,
    keys: &[String],
    goal: Goal,
    since: u64,
) -> Result<()> {
    let mut watch = Watch::open(client, stack).await.map_err(goes_on)?;
    loop {
        let view = watch.next().await.map_err(goes_on)?;
        progress.show(&view.tasks, &view.waiting);
        match judge(&view, keys, goal, since) {
            Verdict::Pending => {}
            Verdict::Reached => return Ok(()),
            Verdict::Failed(reason) => return Err(Error::NotConverged(words::explain(client, stack, reason).await)),
        }
    }
}

/// The notice printed when the client stops waiting. The managers keep starting new containers in dependency order, but
/// do not start stopped ones.
const GOES_ON: &str = "The operation is continuing in background: run `orca ps -a` to see its progress, and `orca up -d` to start any containers that are still stopped";

/// Appends a notice to a connection error, saying that the operation continues in the background.
pub fn goes_on(error: Error) -> Error {
    match error {
        Error::Connect(error) => Error::NotConverged(format!("{error}. {GOES_ON}")),
        other => other,
    }
}

/// Waits for an operation that runs in the background. Ctrl-C ends only the wait, and the returned error says so.
pub async fn unless_interrupted(wait: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::select! {
        done = wait => done,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Error::Unfinished { reason: GOES_ON.into(), code: INTERRUPTED, outcome: "interrupted" })
        }
    }
}

/// Runs `work` with an optional timeout.
pub async fn within(patience: Option<Duration>, work: impl Future<Output = Result<()>>) -> Result<()> {
    let Some(patience) = patience else { return work.await };
    tokio::time::timeout(patience, work).await.unwrap_or_else(|_| {
        let seconds = patience.as_secs();
        Err(Error::NotConverged(format!("the application was not ready within {seconds} s; see `orca ps -a`")))
    })
}
