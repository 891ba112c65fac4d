//! `orca compose logs`, and the printer that interleaves the log lines of several containers.

use std::collections::{BTreeMap, BTreeSet};

use api::node::{Container, LogsRequest};
use api::swarm::GetSwarmRequest;
use clap::Args;
use model::{ContainerStatus, Task, Timestamp};

use super::project::ProjectArgs;
use super::ps;
use super::view::{View, Watch};
use crate::client::{Client, Host};
use crate::container::logs::{LogsFlags, over};
use crate::container::output::{self, Outputs, Runs, Told};
use crate::error::{Error, Result};
use crate::output::safe::SafeText;
use crate::output::{human, manner};
use crate::terminal;

/// Arguments of `orca compose logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    flags: LogsFlags,
    /// Don't print the container name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Produce monochrome output
    #[arg(long)]
    no_color: bool,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Services to show logs for (default: all)
    services: Vec<String>,
}

/// Prints the logs of a project's containers. With `--follow`, also prints those of containers that start later, until
/// all have stopped.
pub async fn logs(host: &Host, project: &ProjectArgs, args: LogsArgs) -> Result<()> {
    let name = project.name()?;
    let request = args.flags.request(String::new())?;
    let mut client = Client::connect(host).await?;
    let mut containers = ps::of_services(&mut client, project, &args.services, true).await?;
    let slot = |container: &Container| container.task.as_ref().map(|task| task.slot);
    containers.retain(|container| args.index.is_none_or(|index| slot(container) == Some(index)));
    // As in Compose, the logs of a service with `attach: false` are shown only if it is named explicitly.
    let silent = match args.services.is_empty() && project.has_file()? {
        true => project.load_all_profiles()?.silent_services(),
        false => BTreeSet::new(),
    };
    containers.retain(|container| !silent.contains(ps::service(container)));
    let mut watch = watch(&mut client, &name, request.follow).await;
    let here = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner().node;
    let printer = Printer::new(!args.no_log_prefix, !args.no_color);
    let (own, labels, outputs) = (containers.iter().filter_map(run).collect(), Vec::new(), Outputs::new());
    let mut shown = Shown { args, silent, client, project: name, here, request, own, labels, outputs, printer };
    shown.begin(&containers, watch.is_some());
    let mut over = std::pin::pin!(over(shown.request.until));
    // Containers that outlive all services, such as those of `compose run`, are followed until they exit.
    while watch.is_some() || shown.outputs.is_active() {
        let is_watched = watch.is_some();
        tokio::select! {
            told = shown.outputs.next() => if !shown.show(told) {
                return Ok(());
            },
            view = next(&mut watch) => if !view.inspect_err(unwatched).is_ok_and(|view| shown.see(&view)) {
                watch = None;
            },
            () = &mut over, if is_watched => {
                shown.outputs.expect(Runs::new(), false);
                watch = None;
            }
        }
    }
    match shown.outputs.is_whole() {
        true => Ok(()),
        // The missing logs have already been reported.
        false => Err(Error::Exit(1)),
    }
}

/// Opens a watch on the project. Returns `None` without `--follow` or if the watch cannot be opened.
async fn watch(client: &mut Client, project: &str, follow: bool) -> Option<Watch> {
    if !follow {
        return None;
    }
    let watch = Watch::open(client, project).await;
    watch.inspect_err(unwatched).ok()
}

/// Warns that new containers will be missed. The logs of running containers do not depend on the managers, so they
/// continue.
fn unwatched(error: &Error) {
    eprintln!("orca: logs of containers that start later will not be shown: {error}");
}

async fn next(watch: &mut Option<Watch>) -> Result<View> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}

/// Returns a container's ID and the start time of its last run, or `None` if it has never run.
fn run(container: &Container) -> Option<(String, Timestamp)> {
    let began = container.status.as_ref().map(|status| Timestamp(status.started_at)).filter(|at| at.is_set())?;
    Some((container.id.clone(), began))
}

/// Reads and prints the logs of the selected containers.
struct Shown {
    args: LogsArgs,
    /// The services whose logs are hidden (`attach: false`).
    silent: BTreeSet<String>,
    client: Client,
    project: String,
    /// The ID of the local node.
    here: String,
    request: LogsRequest,
    /// The last run of each known container. This includes containers that existed when the command started and belong
    /// to no service.
    own: Runs,
    /// The name of each container whose logs are read, without the project prefix.
    labels: Vec<String>,
    outputs: Outputs,
    printer: Printer,
}

impl Shown {
    /// Starts reading the logs of existing containers. `may_continue` is whether more runs may start later.
    fn begin(&mut self, containers: &[Container], goes_on: bool) {
        self.outputs.expect(self.own.clone(), goes_on);
        for container in containers {
            if self.own.contains_key(&container.id) {
                let label = label(&container.name, &self.project).to_owned();
                self.read(container.id.clone(), label, !human::is_up(container));
            }
        }
        // `--tail` does not apply to containers that start later, because all their lines are new.
        self.request.tail = None;
    }

    fn read(&mut self, container: String, label: String, is_over: bool) {
        self.printer.add(label.clone());
        self.labels.push(label);
        self.outputs.read(self.client.clone(), LogsRequest { container, ..self.request.clone() }, is_over);
    }

    /// Starts reading the logs of the containers that are new in `view`. Returns whether more runs may start.
    fn see(&mut self, view: &View) -> bool {
        let only = &self.args.services;
        let is_named = |owner: &str| only.is_empty() || only.iter().any(|name| name == owner);
        let is_wanted = |owner: &str| is_named(owner) && !self.silent.contains(owner);
        let services: Vec<_> = view.services.iter().filter(|service| is_wanted(service.spec.owner())).collect();
        let keys: Vec<String> = services.iter().map(|service| service.spec.key().to_owned()).collect();
        let is_here = |task: &&Task| task.node.is_none_or(|node| node.to_string() == self.here);
        let tasks = services.iter().flat_map(|service| view.current_tasks(service)).filter(is_here);
        let tasks: Vec<&Task> = tasks.filter(|task| self.args.index.is_none_or(|index| task.slot == index)).collect();
        let has_ended = |task: &Task| task.status.state.is_terminal() || task.intent.stopped;
        // Keep following in the gap between a container and its replacement.
        let goes_on = !view.is_whole(&keys) || !tasks.iter().all(|task| has_ended(task));
        let containers = tasks.into_iter().filter_map(|task| Some((task, task.status.container.as_ref()?)));
        let runs: Vec<(&Task, &ContainerStatus)> = containers.filter(|(_, it)| it.started_at.is_set()).collect();
        self.own.extend(runs.iter().map(|(_, it)| (it.id.to_string(), it.started_at)));
        self.outputs.expect(self.own.clone(), goes_on);
        for (task, container) in runs {
            let id = container.id.to_string();
            if !self.outputs.knows(&id) {
                self.read(id, label(&task.name, &self.project).to_owned(), task.status.state.is_terminal());
            }
        }
        goes_on
    }

    /// Prints a log event. Returns `false` if standard output is closed.
    fn show(&mut self, told: Told) -> bool {
        match told {
            Told::Lines(lines) => {
                let texts = lines.iter().map(|(number, line)| {
                    let text = if self.request.timestamps { line.stamped() } else { line.text() };
                    (&*self.labels[*number], text)
                });
                // As in Compose, both streams go to standard output.
                self.printer.print(false, texts)
            }
            Told::Missing(number, error) => {
                eprintln!("orca: the logs of {} are incomplete: {error}", self.labels[number]);
                true
            }
        }
    }
}

/// Returns a container's name without the project prefix, such as `web-1`.
pub fn label<'a>(name: &'a str, project: &str) -> &'a str {
    name.strip_prefix(project).and_then(|rest| rest.strip_prefix('-')).unwrap_or(name)
}

/// The ANSI colours in Docker Compose's order: cyan, yellow, green, magenta, blue, then their bright variants.
const COLOURS: [u8; 10] = [36, 33, 32, 35, 34, 96, 93, 92, 95, 94];

/// Prints log lines prefixed with the container name.
#[derive(Debug)]
pub struct Printer {
    prefix: bool,
    colour: bool,
    colours: BTreeMap<String, u8>,
    width: usize,
}

impl Printer {
    /// Creates a printer with no registered containers.
    pub fn new(prefix: bool, colour: bool) -> Self {
        let colour = colour && manner::is_coloured(terminal::stdout_is_terminal());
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
            text.extend_from_slice(self.front(label).to_string().as_bytes());
            text.extend_from_slice(line);
        }
        output::write_raw(stderr, &text)
    }

    /// Prints a status message about a container, such as its exit code.
    pub fn remark(&mut self, label: &str, words: &str) {
        let _ = self.styled(label, &format!("{label} {words}")).push("\n").print();
    }

    fn front(&self, label: &str) -> SafeText {
        match self.prefix {
            true => self.styled(label, &format!("{label:width$}  | ", width = self.width)),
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
