//! Applies file changes to containers.
//!
//! [`FileWatcher`] reports changes, [`Batch`] groups them, and [`plan`] selects the actions for a batch.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use api::node::{Container, ExecStart};
use client::projects::containers;
use compose_spec::watch::Hook;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::debounce::Batch;
use super::load_rules;
use super::rules::{Plan, Rule, SyncMap, initial_plan, plan, topmost};
use super::watcher::FileWatcher;
use crate::containers::graph::ServiceGraph;
use crate::create::CreateOptions;
use crate::error::{Error, Result};
use crate::hooks::Hooks;
use crate::lifecycle::Lifecycle;
use crate::project::LoadedProject;
use crate::pull::ImageOptions;
use crate::report::plan::DryRunStep;
use crate::session::Session;
use crate::up;

/// The number of change sets that can be queued while containers are being updated.
const QUEUE_CAPACITY: usize = 16;

/// Callbacks for the actions that need the user's files or terminal.
pub trait WatchHooks: Hooks {
    /// Deletes the paths `remove` in a container, and copies each local path in `files` to its target.
    fn sync_files(
        &mut self,
        container: &str,
        remove: &[Vec<u8>],
        files: &[(PathBuf, Vec<u8>)],
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Runs a command in the container called `name`, shows its output, and returns its exit code.
    fn run_command(&mut self, name: &str, start: ExecStart) -> impl Future<Output = Result<i32, Self::Error>>;

    /// Shows a status line among the containers' output.
    fn announce(&self, line: &str);
}

/// Options for a [`WatchSession`].
#[derive(Debug, Clone, Copy)]
pub struct WatchOptions {
    /// Whether to suppress build output.
    pub quiet: bool,
    /// Whether to remove the project's dangling images after a rebuild.
    pub prune: bool,
    /// Whether to report the actions instead of performing them.
    pub dry_run: bool,
}

/// A project's watch rules and the file watcher for their paths.
pub struct WatchSession {
    rules: Vec<Rule>,
    watcher: FileWatcher,
    options: WatchOptions,
}

impl WatchSession {
    /// Starts watching the paths in the `develop.watch` sections of the project's services.
    pub fn new(loaded: &LoadedProject, options: WatchOptions) -> Result<Self> {
        let rules = load_rules(loaded)?;
        let roots = rules.iter().map(|rule| rule.trigger.path.clone()).collect();
        let filter_rules = rules.clone();
        let watcher =
            FileWatcher::new(roots, Box::new(move |dir| filter_rules.iter().any(|rule| !rule.excludes_dir(dir))))?;
        Ok(Self { rules, watcher, options })
    }

    /// Applies changes as they occur. Returns only on error.
    pub async fn run<H: WatchHooks>(self, hooks: &mut H, loaded: &LoadedProject) -> Result<(), H::Error> {
        let Self { mut rules, watcher, options } = self;
        let first = initial_plan(&rules, watcher.known_paths());
        let (sender, mut changes) = mpsc::channel(QUEUE_CAPACITY);

        // The thread is never joined. It ends when the process exits, or at the first change after the receiver is
        // dropped.
        std::thread::spawn(move || send_changes(watcher, &sender));
        apply_plan(hooks, loaded, &rules, first, options).await?;
        hooks.announce("Watch enabled");

        let started_at = Instant::now();
        let mut batch = Batch::default();
        loop {
            let due = batch.deadline().map(|due| started_at + due);
            tokio::select! {
                Some(paths) = changes.recv() => batch.add(paths?, started_at.elapsed()),
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    let paths = batch.take();
                    update_file_types(&mut rules);
                    if let Err(error) = apply_plan(hooks, loaded, &rules, plan(&rules, &paths), options).await {
                        loaded.frontend.message(&format!("orca: {error}; will retry on the next change"));
                        batch.requeue(paths);
                    }
                }
            }
        }
    }
}

/// Records which of the watched paths are files. A path may have been created or replaced since watching started.
fn update_file_types(rules: &mut [Rule]) {
    for rule in rules {
        if let Ok(found) = rule.trigger.path.metadata() {
            rule.is_file = found.is_file();
        }
    }
}

/// Sends changes to the channel until the receiver is dropped or the watcher fails.
fn send_changes(mut watcher: FileWatcher, sender: &mpsc::Sender<Result<BTreeSet<PathBuf>>>) {
    loop {
        let changes = watcher.changes();
        let is_last = changes.is_err();
        if changes.as_ref().is_ok_and(BTreeSet::is_empty) && !sender.is_closed() {
            continue;
        }
        if sender.blocking_send(changes).is_err() || is_last {
            return;
        }
    }
}

/// Performs the actions of a plan in order: rebuilds, file syncs, restarts, then commands.
async fn apply_plan<H: WatchHooks>(
    hooks: &mut H,
    loaded: &LoadedProject,
    rules: &[Rule],
    mut plan: Plan,
    options: WatchOptions,
) -> Result<(), H::Error> {
    let session = hooks.session();
    if options.dry_run {
        report_plan(&session, rules, &plan);
        return Ok(());
    }

    let project = loaded.name();
    if !plan.rebuild.is_empty() {
        hooks.announce(&format!("Rebuilding service(s) {} after changes were detected...", quoted(&plan.rebuild)));
        match rebuild(hooks, loaded, &plan.rebuild, options).await {
            Ok(()) => hooks.announce(&format!("service(s) {} successfully built", quoted(&plan.rebuild))),
            // A retry with each later change would hold up every other rule until the build is repaired.
            Err(error) => {
                loaded.frontend.message(&format!("Build failed. Error: {error}"));
                plan.rebuild.clear();
            }
        }
    }

    for (service, copies) in &plan.sync {
        hooks.announce(&format!("Syncing service {service:?} after {} changes were detected", copies.len()));
        copy_files(hooks, project, service, copies).await?;
    }

    let restarts = plan.restarts();
    if !restarts.is_empty() {
        let view = session.state(project).await?;
        let graph = ServiceGraph::deployed(&view).restart_edges().with_dependents(&restarts);
        Lifecycle::new(&session, project).restart(&view, graph).await?;
        hooks.announce(&format!("service(s) {} restarted", quoted(&restarts)));
    }

    for trigger in plan.exec.iter().filter_map(|index| Some(&rules.get(*index)?.trigger)) {
        if let Some(hook) = &trigger.exec {
            run_hook(hooks, project, &trigger.service, hook).await?;
        }
    }
    Ok(())
}

/// Reports the actions of a plan in the order in which they would be performed.
fn report_plan(session: &Session, rules: &[Rule], plan: &Plan) {
    session.report_dry_run(plan.rebuild.iter().map(|service| DryRunStep::new("Service", service, "Rebuilt")));
    for (service, copies) in &plan.sync {
        let inside = |path: &Vec<u8>| format!("{service}:{}", String::from_utf8_lossy(path));
        session.report_dry_run(copies.keys().map(|path| DryRunStep::new("File", inside(path), "Synced")));
    }
    session.report_dry_run(plan.restarts().iter().map(|service| DryRunStep::new("Service", service, "Restarted")));
    let triggers = plan.exec.iter().filter_map(|index| Some(&rules.get(*index)?.trigger));
    let hooks = triggers.filter_map(|trigger| Some((trigger, trigger.exec.as_ref()?)));
    session.report_dry_run(hooks.map(|(trigger, hook)| {
        DryRunStep::new("Command", format!("{:?} in {}", hook.command.join(" "), trigger.service), "Executed")
    }));
}

fn quoted<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    format!("{:?}", names.into_iter().collect::<Vec<_>>())
}

/// Builds the images of these services and recreates their containers, even if an image is unchanged.
async fn rebuild<H: Hooks>(
    hooks: &mut H,
    loaded: &LoadedProject,
    services: &BTreeSet<String>,
    options: WatchOptions,
) -> Result<(), H::Error> {
    hooks.build_images(loaded, services, options.quiet).await?;
    let services: Vec<String> = services.iter().cloned().collect();
    let images = ImageOptions { quiet_build: options.quiet, ..ImageOptions::default() };
    let recreate = CreateOptions { services: &services, images, force_recreate: true, ..CreateOptions::default() };
    up::start(hooks, loaded, &recreate, false).await?;

    if options.prune {
        let filters = vec![format!("label=com.docker.compose.project={}", loaded.name())];
        client::images::prune(hooks.session().connection(), false, filters).await.map_err(Error::from)?;
    }
    Ok(())
}

/// Returns a service's containers, excluding one-off containers and `pre_start` steps.
async fn containers(session: &Session, project: &str, service: &str, all: bool) -> Result<Vec<Container>> {
    let mut found = containers::list(session.connection(), project, &[service.to_owned()], all).await?;
    found.retain(|container| container.task.is_some() && !containers::is_step(container));
    Ok(found)
}

/// Copies the files in `copies` to each of a service's containers. Files that no longer exist locally are deleted in
/// the containers.
async fn copy_files<H: WatchHooks>(
    hooks: &mut H,
    project: &str,
    service: &str,
    copies: &SyncMap,
) -> Result<(), H::Error> {
    let is_deleted = |path: &Path| {
        use std::io::ErrorKind::{NotADirectory, NotFound};
        std::fs::symlink_metadata(path).is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
    };
    let (deleted, present): (Vec<_>, Vec<_>) = copies.iter().partition(|(_, path)| is_deleted(path));
    let deleted: Vec<Vec<u8>> = topmost(deleted.into_iter().map(|(target, _)| target.as_slice()))
        .into_iter()
        // Do not delete a path if another file is being copied into it. That path is now a directory.
        .filter(|target| !present.iter().any(|(other, _)| is_inside(other, target)))
        .map(<[u8]>::to_vec)
        .collect();

    let present: Vec<_> = present.into_iter().map(|(target, path)| (path.clone(), target.clone())).collect();
    for container in containers(&hooks.session(), project, service, true).await? {
        hooks.sync_files(&container.id, &deleted, &present).await?;
    }
    Ok(())
}

fn is_inside(path: &[u8], dir: &[u8]) -> bool {
    Path::new(OsStr::from_bytes(path)).starts_with(OsStr::from_bytes(dir))
}

/// Runs a command in each running container of a service, and shows its output.
async fn run_hook<H: WatchHooks>(hooks: &mut H, project: &str, service: &str, hook: &Hook) -> Result<(), H::Error> {
    for container in containers(&hooks.session(), project, service, false).await? {
        let variables = hook.environment.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        let start = ExecStart {
            container: container.id.clone(),
            args: hook.command.clone(),
            env: variables.collect::<BTreeMap<_, _>>().into_iter().collect(),
            user: hook.user.clone(),
            working_dir: hook.working_dir.clone(),
            privileged: hook.privileged,
            ..ExecStart::default()
        };

        let code = hooks.run_command(&container.name, start).await?;
        if code != 0 {
            let command = hook.command.join(" ");
            return Err(Error::Process(format!("{}: `{command}` exited with code {code}", container.name)).into());
        }
    }
    Ok(())
}
