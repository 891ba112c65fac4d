//! `orca compose up`: reconciles the application with its Compose file, and attaches to its containers unless detached.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use compose::create::{self, CreateOptions};
use compose::lifecycle::with_wait_timeout;
use compose::project::LoadedProject;
use compose::watch::{WatchOptions, WatchSession};
use model::Stack;

use super::attached::{self, AttachedApp};
use super::consent;
use super::create::CreateFlags;
use super::interrupt::unless_interrupted;
use super::menu;
use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::reporter;

/// Arguments of `orca up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Start the containers and return, without following their logs
    #[arg(short, long)]
    detach: bool,
    /// Return only when the services are running and healthy; implies --detach
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait, in seconds
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    #[command(flatten)]
    create_flags: CreateFlags,
    /// Don't start the services that the named services depend on
    #[arg(long)]
    no_deps: bool,
    /// Recreate the dependencies of the named services, even if they haven't changed
    #[arg(long, conflicts_with = "no_recreate")]
    always_recreate_deps: bool,
    /// Give recreated containers new anonymous volumes; the old volumes are kept
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    renew_anon_volumes: bool,
    /// Only create the containers
    #[arg(long)]
    no_start: bool,
    /// Stop the project as soon as one container exits
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    abort_on_container_exit: bool,
    /// Stop the project as soon as one container exits with a non-zero code
    #[arg(long, conflicts_with_all = ["detach", "wait", "abort_on_container_exit"])]
    abort_on_container_failure: bool,
    /// Exit with the code of this service's container; implies --abort-on-container-exit unless
    /// --abort-on-container-failure is given
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["detach", "wait"])]
    exit_code_from: Option<String>,
    /// Seconds to wait after the stop signal before sending SIGKILL, when containers are replaced or stopped with
    /// Ctrl-C
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Follow the logs of only these services, even if their `attach` is false
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["detach", "wait", "attach_dependencies"])]
    attach: Vec<String>,
    /// Also follow the logs of dependencies
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    attach_dependencies: bool,
    /// Leave out the logs of these services
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Watch local files and update the containers as configured in `develop.watch`
    #[arg(short, long, conflicts_with_all = ["detach", "wait", "no_start"])]
    watch: bool,
    /// Enable the keys d (detach) and w (watch) when attached to a terminal (default: COMPOSE_MENU or true)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    menu: Option<bool>,
    /// Don't print the container name before each log line
    #[arg(long)]
    no_log_prefix: bool,
    /// Use no colours
    #[arg(long)]
    no_color: bool,
    /// Show timestamps
    #[arg(long)]
    timestamps: bool,
    /// Services to start (default: all)
    services: Vec<String>,
}

/// Creates and starts the application.
pub async fn up(host: &DaemonTarget, project: &ProjectArgs, args: UpArgs) -> Result<()> {
    consent::assume_yes(args.create_flags.yes);
    let loaded = project.load(&args.services)?;
    if loaded.project.services.is_empty() && !loaded.all_resources {
        let reason = "no service selected: the Compose file has no service without a profile; enable a profile with --profile NAME";
        return Err(Error::Usage(reason.into()));
    }

    let args = UpArgs { services: loaded.project.expand(&args.services), ..args };
    let timeout = args.timeout.map(Duration::from_secs);
    let mut options = CreateOptions {
        services: &args.services,
        no_deps: args.no_deps,
        no_start: args.no_start,
        remove_orphans: create::up_removes_orphans(&loaded.project, args.create_flags.remove_orphans)?,
        recreate_dependencies: args.always_recreate_deps,
        renew_volumes: args.renew_anon_volumes,
        timeout,
        ..args.create_flags.options()
    };
    let stack =
        compose::up::stack(&loaded, &options, host.dry_run, async || Client::connect_or_start(host).await).await?;

    if let Some(service) = &args.exit_code_from
        && !stack.services.iter().any(|spec| spec.key() == service)
    {
        return Err(Error::Compose(format!("no such service: {service}")));
    }

    let shown = attached_services(&args, &loaded, &stack)?;
    let watch_options = WatchOptions { quiet: options.images.quiet_build, prune: true, dry_run: false };
    let watching = if args.watch { Some(WatchSession::new(&loaded, watch_options)?) } else { None };
    let mut client = Client::connect_or_start(host).await?;
    let session = reporter::session(&client);
    if host.dry_run {
        return Ok(create::dry_run(&session, &loaded, stack, &options).await?);
    }

    let unlogged = match args.detach || args.wait {
        true => BTreeSet::new(),
        false => attached::unlogged_services(&mut client, &stack, &shown).await?,
    };
    options.defer_start = !unlogged.is_empty();

    let mut deployment = create::create(&mut client, &loaded, stack, &options).await?;
    if args.no_start || deployment.stack.services.is_empty() {
        return unless_interrupted(deployment.wait_until_created(&session)).await;
    }

    if args.detach || args.wait {
        let started = async {
            deployment.wait_until_created(&session).await?;
            with_wait_timeout(args.wait_timeout, deployment.start(&session, args.wait)).await
        };
        return unless_interrupted(started).await;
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
        unlogged,
        named: args.services,
    };

    let mut foreground = AttachedApp::new(&client, &deployment.stack, options)?;
    foreground.wait_created(deployment.wait_until_created(&session)).await?;
    deployment.progress.stop_redrawing();

    // Wait only until the containers have started. If one fails afterwards, the attached output reports it.
    foreground.wait_started(deployment.start(&session, false)).await?;
    foreground.run(menu::run(args.menu, &mut client, &loaded, watching, watch_options)).await
}

/// Returns the services whose logs `up` shows. The logs of their `pre_start` steps are shown too.
///
/// If `--attach` is given, it selects the services. Otherwise the services named on the command line (or all services)
/// are selected, except those with `attach: false`. Services listed in `--no-attach` are always excluded.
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

/// Returns the services that an attached `up` waits for before it exits. Their dependencies keep running.
///
/// As in Compose, these are the services named on the command line. If there are none, they are the services whose logs
/// are shown, or all services if no logs are shown.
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
