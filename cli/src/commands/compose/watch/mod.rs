//! `orca compose watch` and `up --watch`: applies local file changes to containers, as configured in `develop.watch`.
//!
//! [`FileWatcher`] reports changes, [`Batch`] groups them into batches, [`plan`] selects the actions for a
//! batch, and [`sync`] and [`rebuild`] perform those actions.

mod rebuild;
mod sync;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use compose::debounce::Batch;
use compose::lifecycle::Lifecycle;
use compose::project::LoadedProject;
use compose::watch::load_rules;
use compose::watch::rules::{Plan, Rule, initial_plan, plan};
use compose::watch::watcher::FileWatcher;
use compose::{DryRunStep, ServiceGraph};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::create::{self, CreateFlags};
use super::interrupt::INTERRUPTED;
use super::project::ProjectArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{dry_run, reporter};

pub use rebuild::RebuildOptions;

/// The number of change sets that can be queued while containers are being updated.
const QUEUE_CAPACITY: usize = 16;

/// Arguments of `orca compose watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// Do not build and start services before watching
    #[arg(long)]
    no_up: bool,
    /// Prune dangling images on rebuild (use --prune=false to keep them)
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = crate::compat::go_bool, hide_default_value = true, hide_possible_values = true)]
    prune: bool,
    /// Hide build output
    #[arg(long)]
    quiet: bool,
    /// Services to watch (default: all)
    services: Vec<String>,
}

/// Watches for file changes until the user presses Ctrl-C. The application keeps running afterwards.
pub async fn watch(host: &DaemonTarget, project: &ProjectArgs, args: WatchArgs) -> Result<()> {
    let loaded = project.load(&args.services)?;
    // Start watching first, so that changes made during startup are not missed.
    let watching = WatchSession { dry_run: host.dry_run, ..WatchSession::new(&loaded)? };
    let mut client = Client::connect_or_start(host).await?;
    let error = |source| Error::Terminal { action: "watch for Ctrl-C", source };
    let mut interrupts = signal(SignalKind::interrupt()).map_err(error)?;
    let mut terminations = signal(SignalKind::terminate()).map_err(error)?;
    let work = async {
        if !args.no_up && host.dry_run {
            create::dry_run_start(&mut client, &loaded, &args.services).await?;
        } else if !args.no_up {
            create::start(&mut client, &loaded, &args.services, CreateFlags::with_quiet_build(args.quiet)).await?;
        }
        watching.run(&mut client, &loaded, RebuildOptions { quiet: args.quiet, prune: args.prune }).await
    };

    tokio::select! {
        ended = work => ended,
        _ = interrupts.recv() => Err(Error::Exit(INTERRUPTED)),
        _ = terminations.recv() => Err(Error::Exit(INTERRUPTED)),
    }
}

/// A project's watch rules and the file watcher for their paths.
pub struct WatchSession {
    rules: Arc<Vec<Rule>>,
    watcher: FileWatcher,
    /// Whether to print the actions instead of performing them.
    dry_run: bool,
}

impl WatchSession {
    /// Starts watching the paths in the `develop.watch` sections of the project's services.
    pub fn new(loaded: &LoadedProject) -> Result<Self> {
        let rules = Arc::new(load_rules(loaded)?);
        let roots = rules.iter().map(|rule| rule.trigger.path.clone()).collect();
        let filter_rules = Arc::clone(&rules);
        let watcher =
            FileWatcher::new(roots, Box::new(move |dir| filter_rules.iter().any(|rule| !rule.excludes_dir(dir))))?;
        Ok(Self { rules, watcher, dry_run: false })
    }

    /// Applies changes as they occur. Returns only on error.
    pub async fn run(self, client: &mut Client, loaded: &LoadedProject, rebuild_options: RebuildOptions) -> Result<()> {
        let Self { rules, watcher, dry_run } = self;
        let first = initial_plan(&rules, watcher.known_paths());
        let (sender, mut changes) = mpsc::channel(QUEUE_CAPACITY);

        // The thread is never joined. It ends when the process exits, or at the first change after the receiver is
        // dropped.
        std::thread::spawn(move || send_changes(watcher, &sender));
        let mut act = async |plan: Plan| match dry_run {
            true => {
                print_plan(&rules, &plan);
                Ok(())
            }
            false => apply_plan(client, loaded, &rules, plan, rebuild_options).await,
        };

        act(first).await?;
        print_line("Watch enabled");
        let started_at = Instant::now();
        let mut batch = Batch::default();
        loop {
            let due = batch.deadline().map(|due| started_at + due);
            tokio::select! {
                Some(paths) = changes.recv() => batch.add(paths?, started_at.elapsed()),
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    let paths = batch.take();
                    if let Err(error) = act(plan(&rules, &paths)).await {
                        eprintln!("orca: {error}; will retry on the next change");
                        batch.requeue(paths);
                    }
                }
            }
        }
    }
}

/// Sends changes to the channel until the receiver is dropped or the watcher fails.
fn send_changes(mut watcher: FileWatcher, sender: &mpsc::Sender<compose::Result<BTreeSet<PathBuf>>>) {
    loop {
        let changes = watcher.changes();
        let is_last = changes.is_err();
        if changes.as_ref().is_ok_and(BTreeSet::is_empty) {
            continue;
        }
        if sender.blocking_send(changes).is_err() || is_last {
            return;
        }
    }
}

/// Performs the actions of a plan in order: rebuilds, file syncs, restarts, then commands.
async fn apply_plan(
    client: &mut Client,
    loaded: &LoadedProject,
    rules: &[Rule],
    plan: Plan,
    rebuild_options: RebuildOptions,
) -> Result<()> {
    let project = loaded.name();
    if !plan.rebuild.is_empty() {
        print_line(&format!("Rebuilding service(s) {} after changes were detected...", quoted(&plan.rebuild)));
        rebuild::rebuild(client, loaded, &plan.rebuild, rebuild_options).await?;
        print_line(&format!("service(s) {} successfully built", quoted(&plan.rebuild)));
    }

    for (service, copies) in &plan.sync {
        print_line(&format!("Syncing service {service:?} after {} changes were detected", copies.len()));
        sync::copy_files(client, project, service, copies).await?;
    }

    let restarts = plan.restarts();
    if !restarts.is_empty() {
        let session = reporter::session(client);
        let view = session.state(project).await?;
        let graph = ServiceGraph::deployed(&view).restart_edges().with_dependents(&restarts);
        Lifecycle::new(&session, project).restart(&view, graph).await?;
        print_line(&format!("service(s) {} restarted", quoted(&restarts)));
    }

    for trigger in plan.exec.iter().filter_map(|index| Some(&rules.get(*index)?.trigger)) {
        if let Some(hook) = &trigger.exec {
            sync::run_hook(client, project, &trigger.service, hook).await?;
        }
    }
    Ok(())
}

/// Prints the actions of a plan in the order in which they would be performed.
fn print_plan(rules: &[Rule], plan: &Plan) {
    dry_run::print(plan.rebuild.iter().map(|service| DryRunStep::new("Service", service, "Rebuilt")));
    for (service, copies) in &plan.sync {
        let inside = |path: &Vec<u8>| format!("{service}:{}", String::from_utf8_lossy(path));
        dry_run::print(copies.keys().map(|path| DryRunStep::new("File", inside(path), "Synced")));
    }
    dry_run::print(plan.restarts().iter().map(|service| DryRunStep::new("Service", service, "Restarted")));
    let triggers = plan.exec.iter().filter_map(|index| Some(&rules.get(*index)?.trigger));
    let hooks = triggers.filter_map(|trigger| Some((trigger, trigger.exec.as_ref()?)));
    dry_run::print(hooks.map(|(trigger, hook)| {
        DryRunStep::new("Command", format!("{:?} in {}", hook.command.join(" "), trigger.service), "Executed")
    }));
}

fn quoted<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    format!("{:?}", names.into_iter().collect::<Vec<_>>())
}

/// Prints a line to standard output, ignoring write errors.
fn print_line(message: &str) {
    let _ = crate::output::format::write(&format!("{message}\n"));
}
