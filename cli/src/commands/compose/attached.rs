//! Attached mode of `orca up`: prints the logs of every container, and stops the application on Ctrl-C.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::node::LogsRequest;
use compose::{ProjectState, Session, StateWatch, lifecycle};
use model::{ContainerId, ContainerPhase, Service, ServiceId, ServiceSpec, Stack, Task, Timestamp};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::interrupt::INTERRUPTED;
use super::logs::{LogPrinter, label};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::log_mux::{LogEvent, LogMux, StartTimes};
use crate::output::reporter;

/// Options for attached mode.
#[derive(Debug, Clone)]
pub struct AttachOptions {
    /// The kind of container exit that stops the whole application, or `None` if no exit stops it.
    pub abort: Option<Abort>,
    /// The service whose exit code the command returns.
    pub exit_code_from: Option<String>,
    /// Whether to prefix each line with the container name.
    pub prefix: bool,
    /// Whether to colorize the output.
    pub colour: bool,
    /// Whether to prefix each line with a timestamp.
    pub timestamps: bool,
    /// How long to wait for a container to stop before killing it. Overrides the services' grace periods.
    pub timeout: Option<Duration>,
    /// The time at which `up` submitted the application. Earlier log lines are not shown.
    pub started_at: Timestamp,
    /// The services whose logs are shown.
    pub shown: BTreeSet<String>,
    /// The services that `up` waits for. Once all of them have exited, `up` exits and leaves the other services
    /// running.
    pub awaited: BTreeSet<String>,
    /// The services named on the command line. Ctrl-C stops these services, or all services if the list is empty.
    pub named: Vec<String>,
}

/// The kind of container exit that stops the whole application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Abort {
    /// Any exit (`--abort-on-container-exit`).
    OnExit,
    /// An exit with a non-zero code (`--abort-on-container-failure`).
    OnFailure,
}

impl AttachOptions {
    /// Returns whether the application must stop because a container of `service` exited with `code`.
    fn should_abort(&self, view: &ProjectState, service: &Service, code: i32) -> bool {
        match self.abort.filter(|_| self.awaited.contains(service.spec.owner())) {
            Some(Abort::OnExit) => code != 0 || !view.is_awaited_to_complete(service),
            Some(Abort::OnFailure) => code != 0,
            None => false,
        }
    }
}

/// How long to wait for more log output after all containers have exited.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// How long to wait for more log output from an exited container that is known to have unread logs.
const UNREAD_LOGS_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a container's current run.
#[derive(Debug, Clone, Copy, Default)]
struct Run {
    started_at: Timestamp,
    ended: bool,
}

/// A container exit that has not been printed yet. It is printed after the container's last log line.
struct PendingExit {
    container: ContainerId,
    label: String,
    code: i32,
}

/// An application that `orca up` is attached to.
pub struct AttachedApp {
    client: Client,
    session: Session,
    project: String,
    keys: Vec<String>,
    /// The keys of the services that Ctrl-C stops. This is a subset of `keys`.
    stop_keys: Vec<String>,
    options: AttachOptions,
    printer: LogPrinter,
    outputs: LogMux,
    /// The name of each container whose logs are read, without the project prefix.
    labels: Vec<String>,
    interrupts: Signal,
    terminations: Signal,
    runs: BTreeMap<ContainerId, Run>,
    exits: Vec<PendingExit>,
    view: ProjectState,
}

/// The reason why attached mode ends.
#[derive(Debug, PartialEq, Eq)]
enum ExitReason {
    /// Every awaited container has exited.
    AllExited,
    /// One container has exited, and the others must be stopped.
    Aborted { code: i32 },
}

impl AttachedApp {
    /// Creates the attached state and installs the signal handlers. From then on, Ctrl-C stops the application.
    pub fn new(client: &Client, stack: &Stack, options: AttachOptions) -> Result<Self> {
        let error = |source| Error::Terminal { action: "watch for Ctrl-C", source };
        let named = &options.named;
        let is_named = |spec: &&ServiceSpec| named.is_empty() || named.iter().any(|name| name == spec.owner());
        Ok(Self {
            stop_keys: stack.services.iter().filter(is_named).map(|service| service.key().to_owned()).collect(),
            client: client.clone(),
            session: reporter::session(client),
            project: stack.name.clone(),
            keys: stack.services.iter().map(|service| service.key().to_owned()).collect(),
            printer: LogPrinter::new(options.prefix, options.colour),
            options,
            outputs: LogMux::new(),
            labels: Vec::new(),
            interrupts: signal(SignalKind::interrupt()).map_err(error)?,
            terminations: signal(SignalKind::terminate()).map_err(error)?,
            runs: BTreeMap::new(),
            exits: Vec::new(),
            view: ProjectState::default(),
        })
    }

    /// Waits until all containers are created. Stops the application on SIGINT or SIGTERM.
    pub async fn wait_created(&mut self, created: impl Future<Output = compose::Result<()>>) -> Result<()> {
        tokio::select! {
            created = created => Ok(created?),
            _ = self.interrupts.recv() => self.stop_or_kill().await,
            _ = self.terminations.recv() => self.stop_or_kill().await,
        }
    }

    /// Prints logs until all containers have started, which can take a while if some wait for dependencies. Stops the
    /// application on SIGINT or SIGTERM.
    pub async fn wait_started(&mut self, started: impl Future<Output = compose::Result<()>>) -> Result<()> {
        let mut watch = StateWatch::open_for_logs(&self.session, &self.project)
            .await
            .map_err(compose::Error::with_detached_notice)?;
        let mut started = std::pin::pin!(started);
        loop {
            tokio::select! {
                started = &mut started => return Ok(started?),
                event = self.outputs.next() => self.print_event(event),
                view = watch.next() => self.follow(&view.map_err(compose::Error::with_detached_notice)?),
                _ = self.interrupts.recv() => return self.stop_or_kill().await,
                _ = self.terminations.recv() => return self.stop_or_kill().await,
            }
        }
    }

    /// Prints logs until every awaited container has exited. Stops the application on SIGINT or SIGTERM.
    pub async fn run(mut self) -> Result<()> {
        let mut watch = StateWatch::open_for_logs(&self.session, &self.project)
            .await
            .map_err(compose::Error::with_detached_notice)?;
        loop {
            tokio::select! {
                event = self.outputs.next() => self.print_event(event),
                view = watch.next() => {
                    if let Some(end) = self.update(view.map_err(compose::Error::with_detached_notice)?) {
                        return self.finish(end).await;
                    }
                }
                _ = self.interrupts.recv() => return self.stop_or_kill().await,
                _ = self.terminations.recv() => return self.stop_or_kill().await,
            }
        }
    }

    /// Returns the attached services in `view` and their current tasks.
    fn services_and_tasks<'a>(&self, view: &'a ProjectState) -> (Vec<&'a Service>, Vec<&'a Task>) {
        let services: Vec<&Service> = self.keys.iter().filter_map(|key| view.service(key)).collect();
        let tasks = services.iter().flat_map(|service| view.current_tasks(service)).collect();
        (services, tasks)
    }

    /// Starts reading the logs of newly started containers.
    fn follow(&mut self, view: &ProjectState) {
        let (services, tasks) = self.services_and_tasks(view);
        let shown = selected_ids(&services, &self.options.shown);
        let containers = tasks.iter().filter_map(|task| task.status.container.as_ref());
        let runs = containers.filter(|container| container.started_at.is_set());
        // Keep the runs from earlier snapshots. While a new task takes over an existing container, that container
        // briefly belongs to no task.
        let known = self.runs.iter().map(|(id, run)| (*id, run.started_at));
        let runs = known.chain(runs.map(|container| (container.id, container.started_at)));
        let mut expected = StartTimes::new();
        expected.extend(runs.map(|(id, started_at)| (id.to_string(), started_at)));
        self.outputs.set_expected(expected, true);
        // Register all names first, because the longest name determines the prefix width.
        for task in tasks.iter().filter(|task| shown.contains(&task.service)) {
            self.printer.add(label(&task.name, &self.project).to_owned());
        }
        for task in &tasks {
            let Some(container) = &task.status.container else { continue };
            let run = self.runs.entry(container.id).or_default();
            if container.started_at.is_set() && container.started_at > run.started_at {
                *run = Run { started_at: container.started_at, ended: false };
                let request = logs_request(container.id, self.options.started_at);
                if shown.contains(&task.service) && !self.outputs.contains(&request.container) {
                    self.labels.push(label(&task.name, &self.project).to_owned());
                    self.outputs.add_reader(self.client.clone(), request, false);
                }
            }
        }
    }

    /// Processes a new snapshot of the project: reads the logs of newly started containers and reports exits. Returns
    /// the reason to end attached mode, if any.
    fn update(&mut self, view: ProjectState) -> Option<ExitReason> {
        self.follow(&view);
        let mut end = None;
        let (services, tasks) = self.services_and_tasks(&view);
        let shown = selected_ids(&services, &self.options.shown);
        for task in &tasks {
            let Some(container) = &task.status.container else { continue };
            let run = self.runs.entry(container.id).or_default();
            let has_exited = container.phase == ContainerPhase::Exited || task.status.state.is_terminal();
            if has_exited && !run.ended && run.started_at.is_set() {
                run.ended = true;
                let code = container.exit_code.unwrap_or(0);
                if shown.contains(&task.service) {
                    let label = label(&task.name, &self.project).to_owned();
                    self.exits.push(PendingExit { container: container.id, label, code });
                }
                let service = services.iter().find(|service| service.id == task.service);
                let aborts = service.is_some_and(|service| self.options.should_abort(&view, service, code));
                if aborts && end.is_none() {
                    end = Some(ExitReason::Aborted { code });
                }
            }
        }
        let has_exited = |task: &&Task| task.status.state.is_terminal() || task.intent.stopped;
        let awaited = selected_ids(&services, &self.options.awaited);
        let mut awaited_tasks = tasks.iter().filter(|task| awaited.contains(&task.service));
        // Keep running while a service is waiting for a replacement container. Do not wait for removed services, which
        // get no replacement.
        if end.is_none() && view.has_all_tasks(&self.keys) && awaited_tasks.all(has_exited) {
            end = Some(ExitReason::AllExited);
        }
        self.view = view;
        self.print_exits(false);
        end
    }

    /// Prints the exits of containers whose logs have been fully read, or every pending exit if `all` is set.
    fn print_exits(&mut self, all: bool) {
        let is_due = |exit: &mut PendingExit| {
            let runs_again = self.runs.get(&exit.container).is_some_and(|run| !run.ended);
            all || runs_again || !self.outputs.has_more(&exit.container.to_string())
        };
        for PendingExit { label, code, .. } in self.exits.extract_if(.., is_due) {
            self.printer.print_status(&label, &format!("exited with code {code}"));
        }
    }

    fn print_event(&mut self, event: LogEvent) {
        match event {
            // Ignore write errors: the application keeps running even if the output is closed.
            LogEvent::Lines(lines) => {
                for lines in lines.chunk_by(|(_, one), (_, next)| one.stderr == next.stderr) {
                    let stderr = lines.iter().any(|(_, line)| line.stderr);
                    let texts = lines.iter().map(|(number, line)| {
                        let text = if self.options.timestamps { line.with_timestamp() } else { line.text() };
                        (&*self.labels[*number], text)
                    });
                    self.printer.print(stderr, texts);
                }
            }
            LogEvent::Unavailable(number, error) => {
                eprintln!("orca: the logs of {} are incomplete: {error}", self.labels[number])
            }
        }
        self.print_exits(false);
    }

    /// Prints the remaining logs. Call this only after the containers have stopped: it never returns while a container
    /// keeps logging.
    async fn drain(&mut self) {
        while self.outputs.is_active() {
            let timeout = if self.exits.is_empty() { DRAIN_TIMEOUT } else { UNREAD_LOGS_TIMEOUT };
            let Ok(event) = tokio::time::timeout(timeout, self.outputs.next()).await else { break };
            self.print_event(event);
        }
        self.print_exits(true);
    }

    async fn finish(mut self, end: ExitReason) -> Result<()> {
        let ExitReason::Aborted { code } = end else {
            self.drain().await;
            return self.result(0);
        };
        eprintln!("Aborting on container exit...");
        let (session, project, keys) = (self.session.clone(), self.project.clone(), self.keys.clone());
        let timeout = self.options.timeout;
        let mut stop = std::pin::pin!(lifecycle::stop_in_order(&session, &project, &keys, timeout));
        loop {
            tokio::select! {
                result = &mut stop => {
                    result?;
                    break;
                }
                event = self.outputs.next() => self.print_event(event),
            }
        }
        self.drain().await;
        self.view = StateWatch::open(&self.session, &self.project).await?.next().await?;
        self.result(code)
    }

    /// Returns the command's result: the exit code of the `--exit-code-from` service, or else `code`.
    fn result(&self, code: i32) -> Result<()> {
        let code = match &self.options.exit_code_from {
            None => code,
            Some(key) => {
                let service = self.view.service(key);
                let task = service.and_then(|service| self.view.current_tasks(service).into_iter().next());
                task.and_then(|task| task.status.container.as_ref()?.exit_code).unwrap_or(1)
            }
        };
        if code == 0 { Ok(()) } else { Err(Error::Exit(u8::try_from(code).unwrap_or(255))) }
    }

    /// Stops the services gracefully while still printing logs, and kills them on a second Ctrl-C. As in Compose,
    /// dependencies of the named services keep running.
    async fn stop_or_kill(&mut self) -> Result<()> {
        eprintln!("Gracefully stopping... (press Ctrl+C again to force)");
        let (project, keys, timeout) = (self.project.clone(), self.stop_keys.clone(), self.options.timeout);
        let session = self.session.clone();
        let mut stop = std::pin::pin!(async {
            // Wait until pending replacement containers exist. Otherwise they would start after the services have been
            // stopped.
            let mut watch =
                StateWatch::open_for_logs(&session, &project).await.map_err(compose::Error::with_detached_notice)?;
            while !watch.next().await?.has_all_tasks(&keys) {}
            lifecycle::stop_in_order(&session, &project, &keys, timeout).await
        });
        let mut killed = false;
        loop {
            tokio::select! {
                result = &mut stop => {
                    result?;
                    break;
                }
                event = self.outputs.next() => self.print_event(event),
                _ = self.interrupts.recv() => {
                    // On a third Ctrl-C, exit and leave the remaining shutdown to the managers.
                    if std::mem::replace(&mut killed, true) {
                        break;
                    }
                    eprintln!("Killing...");
                    let watch = StateWatch::open_for_logs(&self.session, &project).await;
                    let view = watch.map_err(compose::Error::with_detached_notice)?.next().await?;
                    lifecycle::kill(&self.session, &view, &keys).await;
                }
            }
        }
        self.drain().await;
        Err(Error::Exit(INTERRUPTED))
    }
}

/// Returns the IDs of the selected services and of their `pre_start` steps.
fn selected_ids(services: &[&Service], selected: &BTreeSet<String>) -> BTreeSet<ServiceId> {
    services.iter().filter(|service| selected.contains(service.spec.owner())).map(|service| service.id).collect()
}

fn logs_request(container: ContainerId, since: Timestamp) -> LogsRequest {
    LogsRequest {
        container: container.to_string(),
        follow: true,
        tail: None,
        since: Some(since.0),
        until: None,
        stdout: true,
        stderr: true,
        timestamps: true,
        details: false,
    }
}
