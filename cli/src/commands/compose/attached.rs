//! Attached mode of `orca up`: prints the logs of every container, and stops the application on Ctrl-C.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::node::{GetNodeRequest, LogsRequest};
use client::projects::{ProjectState, StateWatch};
use compose::exits::{Exit, ExitTracker};
use compose::lifecycle::Lifecycle;
use compose::{Progress, ServiceGraph, Session};
use model::{ContainerId, LogDriver, Service, ServiceSpec, Stack, Task, Timestamp};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::interrupt::INTERRUPTED;
use super::logs::{LogPrinter, has_ended, label};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::log_mux::{LiveStream, LogEvent, LogMux, StartTimes};
use crate::output::{format, progress, reporter};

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
    /// The result of [`unlogged_services`].
    pub unlogged: BTreeSet<String>,
    /// The services that `up` waits for. Once all of them have exited, `up` exits and leaves the other services
    /// running.
    pub awaited: BTreeSet<String>,
    /// The services named on the command line. Ctrl-C and `abort` stop these services, or all services if the list is
    /// empty.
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
    /// Returns whether the application must stop because of this exit of a container of `service`. A service that
    /// another service waits to complete is expected to exit.
    fn should_abort(&self, view: &ProjectState, service: &Service, exit: &Exit) -> bool {
        let is_expected = view.is_awaited_to_complete(service) && (exit.code == 0 || exit.restarts);
        let is_routine =
            service.is_scheduled() && exit.code == 0 && self.exit_code_from.as_deref() != Some(service.spec.key());
        match self.abort.filter(|_| !is_expected && !is_routine) {
            Some(Abort::OnExit) => true,
            Some(Abort::OnFailure) => exit.code != 0,
            None => false,
        }
    }
}

/// How long to wait for more log output after all containers have exited.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// How long to wait for more log output from an exited container that is known to have unread logs.
const UNREAD_LOGS_TIMEOUT: Duration = Duration::from_secs(5);

/// An application that `orca up` is attached to.
pub struct AttachedApp {
    client: Client,
    session: Session,
    project: String,
    graph: ServiceGraph,
    options: AttachOptions,
    printer: LogPrinter,
    outputs: LogMux,
    /// The streams of the containers without logs that have not started yet, by container ID.
    streams: BTreeMap<String, LiveStream>,
    /// The name of each container whose logs are read, without the project prefix.
    labels: Vec<String>,
    interrupts: Signal,
    terminations: Signal,
    /// The latest start time of each container.
    runs: StartTimes,
    exits: ExitTracker,
    /// The exits that are printed once the container's last lines have been.
    pending: Vec<Exit>,
    /// The exit code of the container that has caused the application to stop.
    abort_code: Option<i32>,
    /// The first exit code of the `--exit-code-from` service.
    selected_code: Option<i32>,
}

impl AttachedApp {
    /// Creates the attached state and installs the signal handlers. From then on, Ctrl-C stops the application.
    pub fn new(client: &Client, stack: &Stack, options: AttachOptions) -> Result<Self> {
        let error = |source| Error::Terminal { action: "watch for Ctrl-C", source };
        Ok(Self {
            client: client.clone(),
            session: reporter::session(client),
            project: stack.name.clone(),
            graph: ServiceGraph::from_specs(&stack.services),
            printer: LogPrinter::new(options.prefix, options.colour),
            exits: ExitTracker::new(options.started_at),
            options,
            outputs: LogMux::new(),
            streams: BTreeMap::new(),
            labels: Vec::new(),
            interrupts: signal(SignalKind::interrupt()).map_err(error)?,
            terminations: signal(SignalKind::terminate()).map_err(error)?,
            runs: StartTimes::new(),
            pending: Vec::new(),
            abort_code: None,
            selected_code: None,
        })
    }

    /// Waits until all containers are created. Stops the application on SIGINT or SIGTERM.
    pub async fn wait_created(&mut self, created: impl Future<Output = compose::Result<()>>) -> Result<()> {
        tokio::select! {
            created = created => Ok(created?),
            _ = self.interrupts.recv() => self.stop_on_signal().await,
            _ = self.terminations.recv() => self.stop_on_signal().await,
        }
    }

    /// Prints logs until all containers have started, which can take a while if some wait for dependencies. Stops the
    /// application on SIGINT or SIGTERM.
    pub async fn wait_started(&mut self, started: impl Future<Output = compose::Result<()>>) -> Result<()> {
        let mut watch = self.watch().await?;
        let view = next(&mut watch).await?;
        self.announce(&view);
        self.open_streams(&view).await;
        self.update(&view);

        let mut started = Box::pin(started);
        let result = loop {
            tokio::select! {
                started = &mut started => break Some(started),
                event = self.outputs.next() => self.print_event(event),
                view = next(&mut watch) => self.update(&view?),
                _ = self.interrupts.recv() => break None,
                _ = self.terminations.recv() => break None,
            }
        };

        drop(started);
        match result {
            None => self.stop_on_signal().await,
            Some(Ok(())) => Ok(()),
            Some(Err(error)) => {
                // The output of the container that has failed usually explains the error.
                let _ = self.finish().await;
                Err(error.into())
            }
        }
    }

    /// Prints logs until every awaited container has exited. Stops the application on SIGINT or SIGTERM.
    ///
    /// If `controls` ends first, its result is returned and the application keeps running.
    pub async fn run(mut self, controls: impl Future<Output = Result<()>>) -> Result<()> {
        let mut watch = self.watch().await?;
        let mut controls = Box::pin(controls);
        let mut is_signalled = false;
        while self.abort_code.is_none() && !is_signalled {
            tokio::select! {
                ended = &mut controls => return ended,
                event = self.outputs.next() => self.print_event(event),
                view = next(&mut watch) => {
                    let view = view?;
                    self.update(&view);
                    if self.has_ended(&view) {
                        break;
                    }
                }
                _ = self.interrupts.recv() => is_signalled = true,
                _ = self.terminations.recv() => is_signalled = true,
            }
        }

        drop(controls);
        if is_signalled {
            return self.stop_on_signal().await;
        }

        match self.abort_code {
            Some(_) => self.stop("Aborting on container exit...").await?,
            None => self.drain().await,
        }

        match self.selected_code.or(self.abort_code).unwrap_or(0) {
            0 => Ok(()),
            code => Err(Error::Exit(u8::try_from(code).unwrap_or(255))),
        }
    }

    async fn watch(&self) -> Result<StateWatch> {
        Ok(self.session.watch_for_logs(&self.project).await.map_err(client::Error::with_detached_notice)?)
    }

    /// Returns the current tasks of the application's services among `selected`, and of their `pre_start` steps.
    fn tasks<'a>(&self, view: &'a ProjectState, selected: &BTreeSet<String>) -> Vec<(&'a Service, &'a Task)> {
        let is_selected = |it: &&Service| self.graph.contains(it.spec.key()) && selected.contains(it.spec.owner());
        let tasks_of = |service: &'a Service| view.current_tasks(service).into_iter().map(move |task| (service, task));
        view.services.iter().filter(is_selected).flat_map(tasks_of).collect()
    }

    /// Attaches to the containers that store no logs.
    async fn open_streams(&mut self, view: &ProjectState) {
        for (_, task) in self.tasks(view, &self.options.unlogged) {
            let Some(id) = task.status.container.as_ref().map(|container| container.id.to_string()) else { continue };
            if let Some(stream) = LiveStream::open(self.client.clone(), id.clone()).await {
                self.streams.insert(id, stream);
            }
        }
    }

    fn announce(&self, view: &ProjectState) {
        let tasks = self.tasks(view, &self.options.shown).into_iter().filter(|(it, _)| it.spec.step_of.is_none());
        let names: BTreeSet<&str> = tasks.map(|(_, task)| label(&task.name, &self.project)).collect();
        if !names.is_empty() {
            // Ignore write errors: the application keeps running even if the output is closed.
            let _ = format::write(&format!("Attaching to {}\n", Vec::from_iter(names).join(", ")));
        }
    }

    /// Returns whether every awaited container has exited. A service that waits for a replacement container has not.
    fn has_ended(&self, view: &ProjectState) -> bool {
        let runs_again =
            |it: &Service| (it.has_active_schedule() || it.is_idle()) && self.options.awaited.contains(it.spec.key());
        view.has_all_tasks(&self.graph.keys(&[]))
            && !view.services.iter().any(runs_again)
            && self.tasks(view, &self.options.awaited).iter().all(|(_, task)| has_ended(task))
    }

    /// Processes a new snapshot of the project: reads the logs of newly started containers and reports exits.
    fn update(&mut self, view: &ProjectState) {
        self.follow(view);
        let mut exits = Vec::new();
        for (service, task) in self.tasks(view, &self.options.awaited) {
            // Scaling down must not abort the application.
            if service.spec.autoscale.is_some() && !task.is_live() {
                continue;
            }
            exits.extend(self.exits.observe(task).into_iter().map(|exit| (service, exit)));
        }

        exits.sort_by_key(|(_, exit)| exit.at);
        for (service, exit) in exits.into_iter().filter(|(service, _)| service.spec.step_of.is_none()) {
            if self.options.should_abort(view, service, &exit) {
                self.abort_code.get_or_insert(exit.code);
            }
            if self.options.exit_code_from.as_deref() == Some(service.spec.key()) {
                self.selected_code.get_or_insert(exit.code);
            }
            self.pending.push(exit);
        }
        self.printer.print_exits(&mut self.pending, &self.project, Some(&self.outputs));
    }

    /// Starts reading the logs of newly started containers.
    fn follow(&mut self, view: &ProjectState) {
        let mut started = Vec::new();
        for (service, task) in self.tasks(view, &self.options.shown) {
            // Register all names first, because the longest name determines the prefix width.
            self.printer.add(label(&task.name, &self.project).to_owned());
            for (label, container) in super::logs::started_containers(task, &self.project) {
                self.printer.add(label.clone());
                // Keep the runs from earlier snapshots. While a new task takes over an existing container, that
                // container briefly belongs to no task.
                self.runs.insert(container.id.to_string(), container.started_at);
                started.push((service, label, logs_request(container.id, self.options.started_at)));
            }
        }

        self.outputs.set_expected(self.runs.clone(), true);
        for (service, label, request) in started {
            if !self.outputs.contains(&request.container) {
                self.labels.push(label);
                if self.options.unlogged.contains(service.spec.owner()) {
                    let stream = self.streams.remove(&request.container);
                    self.outputs.add_live_reader(self.client.clone(), request, stream);
                } else {
                    self.outputs.add_reader(self.client.clone(), request, false);
                }
            }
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
            LogEvent::Unavailable(number, status) => {
                let error = Error::from(status);
                eprintln!("orca: the logs of {} are incomplete: {error}", self.labels[number])
            }
        }
        self.printer.print_exits(&mut self.pending, &self.project, Some(&self.outputs));
    }

    /// Prints the remaining logs of the containers that have exited. Containers that keep running, such as
    /// dependencies, delay this only briefly.
    async fn drain(&mut self) {
        let deadline = tokio::time::Instant::now() + DRAIN_TIMEOUT;
        while self.outputs.is_active() && (!self.pending.is_empty() || tokio::time::Instant::now() < deadline) {
            let timeout = if self.pending.is_empty() { DRAIN_TIMEOUT } else { UNREAD_LOGS_TIMEOUT };
            let Ok(event) = tokio::time::timeout(timeout, self.outputs.next()).await else { break };
            self.print_event(event);
        }
        self.printer.print_exits(&mut self.pending, &self.project, None);
    }

    /// Prints the latest exits and the remaining logs.
    async fn finish(&mut self) -> Result<()> {
        let view = next(&mut self.watch().await?).await?;
        self.update(&view);
        self.drain().await;
        Ok(())
    }

    async fn stop_on_signal(&mut self) -> Result<()> {
        self.stop("Gracefully Stopping... press Ctrl+C again to force").await?;
        Err(Error::Exit(INTERRUPTED))
    }

    /// Stops the services gracefully while still printing logs, and kills them on Ctrl-C. As in Compose, dependencies
    /// of the named services keep running.
    async fn stop(&mut self, reason: &str) -> Result<()> {
        progress::report("Compose", "Stopping", reason, false);
        let session = self.session.clone();
        let project = self.project.clone();
        let graph = self.graph.clone();
        let named = self.options.named.clone();
        let lifecycle = Lifecycle { session: &session, project: &project, timeout: self.options.timeout };
        let mut watch = self.watch().await?;
        let mut replacements = self.watch().await?;
        let keys = graph.keys(&named);
        let mut stop = std::pin::pin!(async {
            // Wait until pending replacement containers exist. Otherwise they would start after the services have been
            // stopped.
            while !replacements.next().await?.has_all_tasks(&keys) {}
            lifecycle.stop(&graph, &named, &mut Progress::new(&session)).await
        });

        let mut killed = false;
        loop {
            tokio::select! {
                result = &mut stop => break result?,
                event = self.outputs.next() => self.print_event(event),
                view = next(&mut watch) => self.update(&view?),
                _ = self.interrupts.recv() => {
                    // On another Ctrl-C, exit and leave the remaining shutdown to the managers.
                    if std::mem::replace(&mut killed, true) {
                        return Ok(());
                    }
                    eprintln!("Killing...");
                    lifecycle.kill(&next(&mut self.watch().await?).await?, &keys).await;
                }
            }
        }
        self.finish().await
    }
}

/// Returns the services among `shown` whose log driver may store nothing on the node. To show all their output, `up`
/// must attach to their containers before they start.
pub async fn unlogged_services(
    client: &mut Client,
    stack: &Stack,
    shown: &BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let default = client.node.get_node(GetNodeRequest {}).await?.into_inner().logging_driver;
    let has_logs = |spec: &ServiceSpec| {
        let driver = spec.container.log.driver;
        let name = if driver == LogDriver::Default { default.as_str() } else { driver.name() };
        [LogDriver::JsonFile.name(), LogDriver::Local.name()].contains(&name)
    };
    let unlogged = stack.services.iter().filter(|spec| shown.contains(spec.owner()) && !has_logs(spec));
    Ok(unlogged.map(|spec| spec.owner().to_owned()).collect())
}

async fn next(watch: &mut StateWatch) -> Result<ProjectState> {
    Ok(watch.next().await.map_err(client::Error::with_detached_notice)?)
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
        until_exit: false,
        small_batches: false,
        removed: None,
    }
}
