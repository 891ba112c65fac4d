//! `orca compose logs`, and the printer that interleaves the log lines of several containers.

use std::collections::BTreeMap;

use api::node::{Container, LogsRequest};
use clap::Args;
use client::projects::{ProjectState, StateWatch, containers};
use compose::exits::{Exit, ExitTracker};
use docker_types::convert::summary;
use model::{ContainerPhase, ContainerStatus, Task, Timestamp};

use super::project::ProjectArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::commands::logs::{LogsFlags, wait_until};
use crate::error::{Error, Result};
use crate::log_mux::{self, LogEvent, LogMux, StartTimes};
use crate::output::safe::SafeText;
use crate::output::{mode, reporter, table, terminal};

/// Arguments of `orca compose logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    flags: LogsFlags,
    /// Don't print the container name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Use no colours
    #[arg(long)]
    no_color: bool,
    /// Number of the replica, for a service that has several
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Services to show logs for (default: all)
    services: Vec<String>,
}

/// Prints the logs of a project's containers. With `--follow`, also includes containers that start later, and continues
/// until all containers have stopped.
pub async fn logs(host: &DaemonTarget, project: &ProjectArgs, args: LogsArgs) -> Result<()> {
    let index = args.index.filter(|index| *index > 0);
    if let Some(index) = index.filter(|_| args.services.len() != 1) {
        return Err(Error::Flag {
            flag: "--index",
            value: index.to_string(),
            reason: "--index requires one service to be selected".into(),
        });
    }

    let target = Target::new(project, &args.services)?;
    let name = target.name.clone();
    let request = args.flags.request(String::new())?;
    let mut client = Client::connect(host).await?;
    let exits = ExitTracker::new(crate::clock::now());
    let mut containers = target.selection().replicas(&reporter::session(&client), true).await?;
    containers.retain(|it| {
        is_shown(&target, containers::service(it)) && index.is_none_or(|index| containers::replica_index(it) == index)
    });

    if let Some(index) = index.filter(|_| containers.is_empty()) {
        return Err(Error::Precondition(format!(
            "service {:?} is not running container #{index}",
            args.services.concat()
        )));
    }

    let mut watch = open_watch(&mut client, &name, request.follow).await;
    let local_node = client.local_node().await?;
    let printer = LogPrinter::new(!args.no_log_prefix, !args.no_color);
    let runs = containers.iter().filter_map(last_run).collect();
    let labels = Vec::new();
    let outputs = LogMux::new();
    let mut reader = LogReader {
        index,
        target,
        exits,
        pending: Vec::new(),
        client,
        project: name,
        local_node,
        request,
        runs,
        labels,
        outputs,
        printer,
    };

    reader.start(&containers, watch.is_some());
    let mut deadline = std::pin::pin!(wait_until(reader.request.until));
    // After the project watch ends, keep following the containers that still run until they exit.
    while watch.is_some() || reader.outputs.is_active() {
        let is_watched = watch.is_some();
        tokio::select! {
            event = reader.outputs.next() => if !reader.print_event(event) {
                return Ok(());
            },
            view = next(&mut watch) => if !view.inspect_err(warn_watch_failed).is_ok_and(|view| reader.update(&view)) {
                watch = None;
            },
            () = &mut deadline, if is_watched => {
                reader.outputs.set_expected(StartTimes::new(), false);
                watch = None;
            }
        }
        reader.printer.print_exits(&mut reader.pending, &reader.project, Some(&reader.outputs));
    }

    match reader.outputs.is_complete() {
        true => Ok(()),
        // The missing logs have already been reported.
        false => Err(Error::Exit(1)),
    }
}

/// Returns whether the logs of a service are shown. As in Compose, a service with `attach: false` must be named.
fn is_shown(target: &Target, service: &str) -> bool {
    match target.named.is_empty() {
        true => {
            target.selection().enables(service)
                && target.file.as_ref().is_none_or(|file| !file.unattached_services().contains(service))
        }
        false => target.named.iter().any(|name| name == service),
    }
}

/// Opens a watch on the project. Returns `None` without `--follow` or if the watch cannot be opened.
async fn open_watch(client: &mut Client, project: &str, follow: bool) -> Option<StateWatch> {
    if !follow {
        return None;
    }
    let watch = reporter::session(client).watch(project).await.map_err(Error::from);
    watch.inspect_err(warn_watch_failed).ok()
}

/// Warns that the logs of containers that start later will not be shown. Logs of running containers continue, because
/// reading them does not involve the managers.
fn warn_watch_failed(error: &Error) {
    eprintln!("orca: logs of containers that start later will not be shown: {error}");
}

async fn next(watch: &mut Option<StateWatch>) -> Result<ProjectState> {
    match watch {
        Some(watch) => Ok(watch.next().await?),
        None => std::future::pending().await,
    }
}

/// Returns a container's ID and the start time of its last run, or `None` if it has never run.
fn last_run(container: &Container) -> Option<(String, Timestamp)> {
    let started_at = container.status.as_ref().map(|status| Timestamp(status.started_at)).filter(|at| at.is_set())?;
    Some((container.id.clone(), started_at))
}

/// Reads and prints the logs of the selected containers.
struct LogReader {
    target: Target,
    /// The replica number of `--index`.
    index: Option<u32>,
    exits: ExitTracker,
    /// The exits that are printed once the container's last lines have been.
    pending: Vec<Exit>,
    client: Client,
    project: String,
    /// The ID of the local node.
    local_node: String,
    request: LogsRequest,
    /// The latest start time of each known container. This includes containers that belong to no service, if they
    /// existed when the command started.
    runs: StartTimes,
    /// The name of each container whose logs are read, without the project prefix.
    labels: Vec<String>,
    outputs: LogMux,
    printer: LogPrinter,
}

impl LogReader {
    /// Starts reading the logs of existing containers. `may_continue` is `true` if containers may still start or
    /// restart later.
    fn start(&mut self, containers: &[Container], may_continue: bool) {
        self.outputs.set_expected(self.runs.clone(), may_continue);
        for container in containers {
            if self.runs.contains_key(&container.id) {
                let label = label(&container.name, &self.project).to_owned();
                self.read(container.id.clone(), label, !summary::is_up(container));
            }
        }
        // `--tail` does not apply to containers that start later, because all their lines are new.
        self.request.tail = None;
    }

    fn read(&mut self, container: String, label: String, has_exited: bool) {
        self.printer.add(label.clone());
        self.labels.push(label);
        self.outputs.add_reader(self.client.clone(), LogsRequest { container, ..self.request.clone() }, has_exited);
    }

    /// Starts reading the logs of the containers that are new in `view`. Returns whether containers may still start or
    /// restart later.
    fn update(&mut self, view: &ProjectState) -> bool {
        let services: Vec<_> =
            view.services.iter().filter(|service| is_shown(&self.target, service.spec.owner())).collect();
        let keys: Vec<String> = services.iter().map(|service| service.spec.key().to_owned()).collect();
        let is_local = |task: &&Task| task.node.is_none_or(|node| node.to_string() == self.local_node);
        let tasks = services.iter().flat_map(|service| view.current_tasks(service)).filter(is_local);
        let tasks: Vec<&Task> = tasks.filter(|task| self.index.is_none_or(|index| task.slot == index)).collect();
        self.pending.extend(tasks.iter().flat_map(|task| self.exits.observe(task)));

        // Keep following while a service is waiting for a replacement container.
        let may_continue = !view.has_all_tasks(&keys)
            || services.iter().any(|service| service.has_active_schedule() || service.is_idle())
            || !tasks.iter().all(|task| has_ended(task));
        let mut runs = Vec::new();
        for task in tasks {
            runs.extend(started_containers(task, &self.project).into_iter().map(|(label, it)| (task, label, it)));
        }

        self.runs.extend(runs.iter().map(|(_, _, it)| (it.id.to_string(), it.started_at)));
        self.outputs.set_expected(self.runs.clone(), may_continue);

        for (task, label, container) in runs {
            let id = container.id.to_string();
            if !self.outputs.contains(&id) {
                self.read(id, label, task.status.state.is_terminal());
            }
        }
        may_continue
    }

    /// Prints a log event. Returns `false` if standard output is closed.
    fn print_event(&mut self, event: LogEvent) -> bool {
        match event {
            LogEvent::Lines(lines) => {
                let texts = lines.iter().map(|(number, line)| {
                    let text = if self.request.timestamps { line.with_timestamp() } else { line.text() };
                    (&*self.labels[*number], text)
                });
                // As in Compose, both streams go to standard output.
                self.printer.print(false, texts)
            }
            LogEvent::Unavailable(number, status) => {
                let error = Error::from(status);
                eprintln!("orca: the logs of {} are incomplete: {error}", self.labels[number]);
                true
            }
        }
    }
}

/// Returns whether a task's container has exited and will not run again unless a user starts it.
pub fn has_ended(task: &Task) -> bool {
    let runs =
        |container: &ContainerStatus| matches!(container.phase, ContainerPhase::Running | ContainerPhase::Paused);
    task.status.state.is_terminal() || task.intent.stopped && !task.status.container.as_ref().is_some_and(runs)
}

/// Returns the started containers of a task, including its init steps, each with its [`label`].
pub fn started_containers<'a>(task: &'a Task, project: &str) -> Vec<(String, &'a ContainerStatus)> {
    let name = label(&task.name, project);
    let started = client::groups::started(task);
    started.map(|(member, it)| (member.map_or_else(|| name.to_owned(), |it| it.container_name(name)), it)).collect()
}

/// Returns a container's name without the project prefix, such as `web-1`.
pub fn label<'a>(name: &'a str, project: &str) -> &'a str {
    name.strip_prefix(project).and_then(|rest| rest.strip_prefix('-')).unwrap_or(name)
}

/// The ANSI colours in Docker Compose's order: cyan, yellow, green, magenta, blue, then their bright variants.
const COLOURS: [u8; 10] = [36, 33, 32, 35, 34, 96, 93, 92, 95, 94];

/// Prints log lines prefixed with the container name.
#[derive(Debug)]
pub struct LogPrinter {
    prefix: bool,
    colour: bool,
    colours: BTreeMap<String, u8>,
    width: usize,
}

impl LogPrinter {
    /// Creates a printer with no registered containers.
    pub fn new(prefix: bool, colour: bool) -> Self {
        let colour = colour && mode::is_coloured(terminal::stdout_is_terminal());
        Self { prefix, colour, colours: BTreeMap::new(), width: 0 }
    }

    /// Registers a container name and assigns it a colour.
    pub fn add(&mut self, label: String) {
        self.width = self.width.max(label.len());
        let next = COLOURS[self.colours.len() % COLOURS.len()];
        self.colours.entry(label).or_insert(next);
    }

    /// Prints complete lines, each prefixed with its container name. Returns `false` if the output is closed.
    pub fn print<'a>(&self, stderr: bool, lines: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> bool {
        let mut text = Vec::new();
        for (label, line) in lines {
            text.extend_from_slice(self.line_prefix(label).to_string().as_bytes());
            text.extend_from_slice(line);
        }
        log_mux::write_raw(stderr, &text)
    }

    /// Prints and removes the pending exits. An exit stays pending while `outputs` has unread lines of its container,
    /// unless the container runs again.
    pub fn print_exits(&self, pending: &mut Vec<Exit>, project: &str, outputs: Option<&LogMux>) {
        let is_due = |exit: &mut Exit| {
            let id = exit.container.to_string();
            outputs.is_none_or(|outputs| !outputs.has_more(&id) || outputs.has_run_after(&id, exit.at))
        };
        for exit in pending.extract_if(.., is_due) {
            let label = label(&exit.name, project);
            let _ = self.styled(label, &format!("{label} {}", exit.message())).push("\n").print();
        }
    }

    fn line_prefix(&self, label: &str) -> SafeText {
        match self.prefix {
            true => self.styled(label, &format!("{}  | ", table::pad(label, self.width))),
            false => SafeText::default(),
        }
    }

    /// Returns `text` in the colour of the container with this label, if colours are enabled.
    fn styled(&self, label: &str, text: &str) -> SafeText {
        let mut styled = SafeText::default();
        match self.colour {
            true => styled.coloured(self.colours.get(label).copied().unwrap_or(0), text),
            false => styled.push(text),
        };
        styled
    }
}
