//! Prints the logs of the tasks of services, with each line prefixed by its task.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use api::node::{LogOrigin, LogsRequest};
use api::tunnel::MAX_TUNNELS;
use client::groups;
use client::log_mux::{LogScope, RemovedLogs, StartedTask};
use client::projects::{ProjectState, StateWatch};
use client::services::fetch;
use model::{GroupMember, Node, NodeId, NodeState, Service, ServiceId, Task, TaskId};

use super::{LogsFlags, wait_until};
use crate::client::Client;
use crate::error::{Error, Result, combine_errors};
use crate::log_mux::{self, LogEvent, LogMux, StartTimes};
use crate::output::table::printable;
use crate::output::{options, reporter};

/// Flags shared by `orca service logs` and `orca stack logs`.
#[derive(Debug, clap::Args)]
pub struct TaskLogsFlags {
    #[command(flatten)]
    lines: LogsFlags,
    /// Also show each line's attributes: labels, environment variables and tag
    #[arg(long)]
    details: bool,
    /// Only show this sidecar or init step, or the main container if NAME is the service's key
    #[arg(long, value_name = "NAME")]
    pub member: Option<String>,
    #[command(flatten)]
    prefix: PrefixFlags,
}

impl TaskLogsFlags {
    /// Returns the flags for all containers of each task, with the default prefix.
    pub fn new(lines: LogsFlags, details: bool) -> Self {
        Self { lines, details, member: None, prefix: PrefixFlags::default() }
    }

    /// Returns the tasks that `service logs` reads: as in Docker, unless a time range asks for the past.
    pub fn history(&self) -> History {
        if self.lines.since.is_some() || self.lines.until.is_some() { History::Retained } else { History::Listed }
    }

    fn request(&self) -> Result<LogsRequest> {
        Ok(LogsRequest { details: self.details, ..self.lines.request(String::new())? })
    }
}

/// The ended tasks whose logs are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// Those that the managers list.
    Listed,
    /// Also those of which only a node still has the log.
    Retained,
}

/// Flags that configure the prefix of each log line.
#[derive(Debug, Default, clap::Args)]
struct PrefixFlags {
    /// Show IDs instead of names
    #[arg(long)]
    no_resolve: bool,
    /// Leave out the task IDs
    #[arg(long)]
    no_task_ids: bool,
    /// Show values in full
    #[arg(long)]
    no_trunc: bool,
    /// Do not prefix log lines with their task
    #[arg(long)]
    raw: bool,
}

impl PrefixFlags {
    /// Leaves out sidecars and init steps if their lines would have no prefix to identify them.
    fn default_scope(&self) -> LogScope {
        if self.raw { LogScope::Main } else { LogScope::All }
    }

    /// Formats the part of a prefix between the task's name and its node.
    fn task_id(&self, id: &str, suffix: &str) -> String {
        match (self.no_task_ids, self.no_trunc) {
            (true, _) => suffix.to_owned(),
            (_, true) => format!(".{id}{suffix}"),
            _ => format!(".{id:.12}{suffix}"),
        }
    }
}

/// The tasks whose logs are printed.
pub enum Source {
    Services(Vec<Service>),
    /// A stack with its current services. Those that are added later count too.
    Stack(String, Vec<Service>),
    Task(ServiceId, TaskId),
}

impl Source {
    /// Leaves only the services that have a container called `member`, and returns the scope that selects it.
    async fn narrow(self, client: &mut Client, member: &str) -> Result<(Self, LogScope)> {
        let mut services = match self {
            Self::Services(services) | Self::Stack(_, services) => services,
            Self::Task(service, _) => {
                return Ok((self, scope_of(&fetch(client, &service.to_string()).await?, member)?));
            }
        };

        let scopes = services.iter().map(|service| scope_of(service, member));
        let scope = scopes.reduce(|first, next| first.or(next)).unwrap_or(Ok(LogScope::Main))?;
        services.retain(|service| scope_of(service, member).is_ok_and(|it| it == scope));
        Ok((Self::Services(services), scope))
    }

    /// Selects the removed tasks of the source. A single task has none.
    fn removed(&self) -> Option<RemovedLogs> {
        match self {
            Self::Services(services) => Some(RemovedLogs::of_services(services)),
            Self::Stack(stack, services) => Some(RemovedLogs::of_stack(stack, services)),
            Self::Task(..) => None,
        }
    }

    async fn watch(&self, client: &Client) -> Result<StateWatch> {
        let session = reporter::session(client);
        let ids = match self {
            Self::Stack(stack, _) => return Ok(session.watch(stack).await?),
            Self::Services(services) => services.iter().map(|service| service.id.to_string()).collect(),
            Self::Task(service, _) => vec![service.to_string()],
        };
        Ok(session.watch_services(ids).await?)
    }
}

/// Prints the logs of tasks from all nodes. With `--follow`, also includes tasks that start later, until their services
/// are removed. Errors refer to the source as `name`.
pub async fn print(
    mut client: Client,
    name: &str,
    source: Source,
    history: History,
    flags: TaskLogsFlags,
) -> Result<()> {
    let request = flags.request()?;
    let (source, scope) = match &flags.member {
        Some(member) => source.narrow(&mut client, member).await?,
        None => (source, flags.prefix.default_scope()),
    };
    let task = match source {
        Source::Task(_, task) => Some(task),
        Source::Services(_) | Source::Stack(..) => None,
    };

    let mut watch = source.watch(&client).await?;
    let mut deadline = std::pin::pin!(wait_until(request.until));
    let mut printer = LogPrinter::new(client, flags.prefix, request, task, scope).await?;
    let view = watch.next().await?;
    if printer.request.follow && task.is_none() {
        check_followable(&view, name)?;
    }

    if let Some(removed) = source.removed().filter(|_| history == History::Retained) {
        printer.read_removed(removed, &view.tasks).await?;
    }

    let mut following = printer.update(&view).await;
    while following || printer.outputs.is_active() {
        tokio::select! {
            event = printer.outputs.next(), if printer.outputs.is_active() => if !printer.print(event) {
                return Ok(());
            },
            view = watch.next(), if following => following = printer.update(&view?).await,
            () = &mut deadline, if following => {
                printer.outputs.set_expected(StartTimes::new(), false);
                following = false;
            }
        }
    }

    match printer.request.follow {
        // Warnings about the incomplete streams have already been printed.
        true if !printer.outputs.is_complete() => Err(Error::Exit(1)),
        _ => {
            printer.failed.sort();
            combine_errors(printer.failed)
        }
    }
}

/// Prints the logs that the nodes keep of something that no longer exists. Fails with `missing` if there are none.
pub async fn print_removed(client: Client, removed: RemovedLogs, flags: TaskLogsFlags, missing: Error) -> Result<()> {
    let request = LogsRequest { follow: false, ..flags.request()? };
    let scope = flags.member.map_or(flags.prefix.default_scope(), LogScope::Member);
    let mut printer = LogPrinter::new(client, flags.prefix, request, None, scope).await?;
    printer.read_removed(removed, &[]).await?;

    let mut is_found = false;
    while printer.outputs.is_active() {
        let event = printer.outputs.next().await;
        is_found |= matches!(&event, LogEvent::Lines(lines) if !lines.is_empty());
        if !printer.print(event) {
            return Ok(());
        }
    }

    if !is_found {
        printer.failed.iter().for_each(|warning| eprintln!("{warning}"));
        return Err(missing);
    }
    combine_errors(printer.failed)
}

/// Fails if the tasks run on more nodes than a manager can stream from at the same time.
fn check_followable(view: &ProjectState, name: &str) -> Result<()> {
    let active = view.tasks.iter().filter(|task| !task.status.state.is_terminal());
    match BTreeSet::from_iter(active.filter_map(|task| task.node)).len() {
        0..=MAX_TUNNELS => Ok(()),
        nodes => Err(Error::Precondition(format!(
            "cannot follow the logs of {name}: its tasks run on {nodes} nodes, and the limit is {MAX_TUNNELS}. \
            Omit --follow, follow a single task, or collect the logs with a logging driver"
        ))),
    }
}

/// Selects one container by name. After a rollback, the member that caused it may be only in the previous revision.
fn scope_of(service: &Service, name: &str) -> Result<LogScope> {
    let was_member = service.specs().skip(1).chain(service.former_spec()).any(|it| it.group.member(name).is_some());
    let is_member = was_member || groups::select(&service.spec, name)?.is_some();
    Ok(if is_member { LogScope::Member(name.to_owned()) } else { LogScope::Main })
}

/// The log streams being read and how to print them.
pub struct LogPrinter {
    args: PrefixFlags,
    client: Client,
    /// The ID of the node that the CLI is connected to.
    local_node: String,
    request: LogsRequest,
    /// The only task to show, if the user named a task.
    task: Option<TaskId>,
    scope: LogScope,
    /// Cached node names.
    nodes: BTreeMap<NodeId, String>,
    /// The nodes that the managers no longer know.
    removed_nodes: BTreeSet<NodeId>,
    outputs: LogMux,
    /// The line prefix of each log stream, by stream index.
    prefixes: Vec<LinePrefix>,
    /// The errors of incomplete log streams, to be reported at the end. With `--follow`, errors are printed immediately
    /// instead.
    failed: Vec<String>,
}

struct LinePrefix {
    text: String,
    /// A description of the task and its node, for warnings.
    source: String,
    /// The ID and the name of the node, if the stream has the lines of all its removed tasks.
    removed_on: Option<(NodeId, String)>,
}

impl LogPrinter {
    async fn new(
        mut client: Client,
        args: PrefixFlags,
        request: LogsRequest,
        task: Option<TaskId>,
        scope: LogScope,
    ) -> Result<Self> {
        let local_node = client.local_node().await?;
        Ok(Self {
            args,
            client,
            local_node,
            request,
            task,
            scope,
            nodes: BTreeMap::new(),
            removed_nodes: BTreeSet::new(),
            outputs: LogMux::new(),
            prefixes: Vec::new(),
            failed: Vec::new(),
        })
    }

    /// Creates a printer that follows the complete logs of all tasks. With `raw`, lines have no prefix.
    pub async fn following(client: Client, raw: bool) -> Result<Self> {
        let flags = LogsFlags { follow: true, tail: "all".into(), since: None, until: None, timestamps: false };
        let prefix = PrefixFlags { raw, ..PrefixFlags::default() };
        let scope = prefix.default_scope();
        Self::new(client, prefix, flags.request(String::new())?, None, scope).await
    }

    /// Prints logs until `watch` has the next snapshot.
    pub async fn print_until_next(&mut self, watch: &mut StateWatch) -> Result<ProjectState> {
        loop {
            tokio::select! {
                event = self.outputs.next(), if self.outputs.is_active() => self.print(event),
                view = watch.next() => return Ok(view?),
            };
        }
    }

    /// Prints the remaining logs of the tasks in `view`, and warns about incomplete logs.
    pub async fn finish(mut self, view: &ProjectState) {
        self.request.follow = false;
        self.update(view).await;
        while self.outputs.is_active() {
            let event = self.outputs.next().await;
            self.print(event);
        }
        self.failed.iter().for_each(|warning| eprintln!("{warning}"));
    }

    /// Starts reading the logs of containers that are new in `view`. Returns whether to keep watching for containers
    /// that start later.
    pub async fn update(&mut self, view: &ProjectState) -> bool {
        self.look_up_nodes(view.tasks.iter().filter_map(|task| task.node).collect()).await;

        // The history of a service outlasts a retired node, but its logs have left with the server.
        let is_lost = |task: &Task| self.task.is_none() && task.node.is_some_and(|it| self.removed_nodes.contains(&it));
        let mut view = Cow::Borrowed(view);
        if view.tasks.iter().any(is_lost) {
            view.to_mut().tasks.retain(|task| !is_lost(task));
        }

        let (started, following) = self.outputs.expect_tasks(&view, self.task, &self.scope, self.request.follow);
        for StartedTask { service, task, node, member, container } in started {
            // This cannot fail, because `node` is a valid node ID.
            let Ok(client) = self.client_for(node) else { continue };
            let line_prefix = self.line_prefix(service, task, member, node);
            self.prefixes.push(line_prefix);
            self.outputs.add_reader(
                client,
                LogsRequest { container, ..self.request.clone() },
                task.status.state.is_terminal(),
            );
        }

        // `--tail` does not apply to containers that start later, because all of their lines are new.
        self.request.tail = None;
        following
    }

    /// Starts reading the logs of removed tasks from every node, since any may have run one. Call it before
    /// [`update`](Self::update), with the tasks of the same view.
    async fn read_removed(&mut self, removed: RemovedLogs, listed: &[Task]) -> Result<()> {
        let local = removed.narrow(&self.scope, listed);
        let remote = local.on_other_nodes();
        for node in self.client.control.nodes().await? {
            let host = node.name();
            self.nodes.insert(node.id, host.clone());
            if node.state == NodeState::Down {
                options::warn(&format!(
                    "node {} is down, so the logs of its removed tasks are missing",
                    printable(&host)
                ));
                continue;
            }

            let removed = if node.id.to_string() == self.local_node { &local } else { &remote };
            self.outputs.add_reader(self.client_for(node.id)?, removed.request(node.id, &self.request), true);
            let source = format!("removed tasks on node {host}");
            self.prefixes.push(LinePrefix { text: String::new(), source, removed_on: Some((node.id, host)) });
        }
        Ok(())
    }

    fn client_for(&self, node: NodeId) -> Result<Client> {
        match node.to_string() {
            node if node == self.local_node => Ok(self.client.clone()),
            node => self.client.for_node(&node),
        }
    }

    async fn look_up_nodes(&mut self, mut ids: BTreeSet<NodeId>) {
        ids.retain(|id| !self.nodes.contains_key(id) && !self.removed_nodes.contains(id));
        let names = Vec::from_iter(ids.iter().map(ToString::to_string));
        if !names.is_empty()
            && let Ok(reply) = self.client.control.cluster_with_nodes(names).await
        {
            let nodes = reply.nodes.into_iter().filter_map(|node| Node::try_from(node).ok());
            self.nodes.extend(nodes.map(|node| (node.id, node.name())));
            self.removed_nodes.extend(ids.into_iter().filter(|id| !self.nodes.contains_key(id)));
        }
    }

    fn line_prefix(&self, service: &Service, task: &Task, member: Option<&GroupMember>, node: NodeId) -> LinePrefix {
        // Fall back to the node ID, because the name of a new node cannot be looked up while no manager responds.
        let host = self.nodes.get(&node).cloned().unwrap_or_else(|| node.to_string());
        let name = explain::short_name(service, task);
        let suffix = member.map(|member| format!(".{}", member.name)).unwrap_or_default();
        let source = format!("{name}{suffix} on node {host}");
        let text =
            if self.args.raw { String::new() } else { prefix(&self.args, service, task, (&name, &host), &suffix) };
        LinePrefix { text: printable(&text), source, removed_on: None }
    }

    /// Prints each log line to the stream that the container wrote it to: standard output or standard error. Returns
    /// `false` if the output has been closed.
    fn print(&mut self, event: LogEvent) -> bool {
        let lines = match event {
            LogEvent::Lines(lines) => lines,
            LogEvent::Unavailable(number, status) => {
                let error = Error::from(status);
                let warning = format!("warning: incomplete log stream: {}: {error}", self.prefixes[number].source);
                match self.request.follow {
                    true => eprintln!("{warning}"),
                    false => self.failed.push(warning),
                }
                return true;
            }
        };

        lines.chunk_by(|(_, one), (_, next)| one.stderr == next.stderr).all(|lines| {
            let mut text = Vec::new();
            for (number, line) in lines {
                if self.request.timestamps {
                    text.extend_from_slice(line.time());
                    text.push(b' ');
                }
                match &self.prefixes[*number].removed_on {
                    Some((node, host)) if !self.args.raw => {
                        let prefix = removed_prefix(&self.args, line.origin.as_deref(), *node, host);
                        text.extend_from_slice(prefix.as_bytes());
                    }
                    _ => text.extend_from_slice(self.prefixes[*number].text.as_bytes()),
                }
                text.extend_from_slice(line.text());
            }
            log_mux::write_raw(lines[0].1.stderr, &text)
        })
    }
}

/// Formats Docker's `SERVICE.SLOT.TASK@NODE    | ` prefix. Slot numbers with fewer digits are padded so that the lines
/// align. `suffix` follows the task ID.
fn prefix(args: &PrefixFlags, service: &Service, task: &Task, (name, host): (&str, &str), suffix: &str) -> String {
    let id = args.task_id(&task.id.to_string(), suffix);
    let source = match (args.no_resolve, task.node) {
        (true, Some(node)) => format!("{}.{}{id}@{node}", service.id, task.slot),
        // Unlike `service ps`, Docker's logs give the tasks of a global service the slot 0.
        _ if service.spec.is_swarm() && task.pinned_node.is_some() => format!("{}.0{id}@{host}", service.spec.name),
        _ => format!("{name}{id}@{host}"),
    };
    let digits = |slot: u32| slot.checked_ilog10().unwrap_or_default() as usize;
    let padding = service.spec.mode.slots().map_or(0, digits).saturating_sub(digits(task.slot));
    format!("{source}{}    | ", " ".repeat(padding))
}

/// Formats the prefix of a removed task. Only its node describes the task, but cannot name another node.
fn removed_prefix(args: &PrefixFlags, origin: Option<&LogOrigin>, node: NodeId, host: &str) -> String {
    let unknown = LogOrigin::default();
    let LogOrigin { task, service, slot, name, member } = origin.unwrap_or(&unknown);
    let suffix = if member.is_empty() { String::new() } else { format!(".{member}") };
    let id = args.task_id(task, &suffix);

    let (task, host) = if args.no_resolve {
        (format!("{service}.{slot}{id}"), node.to_string())
    } else {
        (format!("{name}{id}"), host.into())
    };
    printable(&format!("{}@{host}    | ", task.replace(['@', '|'], "?")))
}
