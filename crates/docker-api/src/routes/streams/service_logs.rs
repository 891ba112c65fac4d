//! Streams the logs of a service or task from all nodes.

use api::client::retry::{RETRY_TIMEOUT, RetryWindow};
use api::node::LogsRequest;
use axum::response::Response;
use bytes::Bytes;
use client::log_mux::{Line, LogEvent, LogMux, LogScope, LogSource, RemovedLogs, StartedTask};
use client::projects::{ProjectState, StateWatch};
use model::access::Role;
use model::{NodeId, NodeState, ServiceId, TaskId};

use super::logs;
use super::stdio::{Channel, Framing};
use crate::http::{ApiError, ApiVersion, Engine, Name, Query, Result, streaming};
use crate::routes::swarm::{find_service, find_task};

pub async fn service_logs(mut engine: Engine, Name(name): Name, version: ApiVersion, query: Query) -> Result<Response> {
    let service = find_service(&mut engine, &name).await?;
    let target = Target { service: service.id, task: None, framing: Framing::of(service.spec.container.tty) };
    respond(engine, target, version, &query).await
}

pub async fn task_logs(mut engine: Engine, Name(name): Name, version: ApiVersion, query: Query) -> Result<Response> {
    let task = find_task(&mut engine, &name).await?;
    let target = Target { service: task.service, task: Some(task.id), framing: Framing::of(task.spec.container.tty) };
    respond(engine, target, version, &query).await
}

#[derive(Clone, Copy)]
struct Target {
    service: ServiceId,
    /// The only task to read, if not all.
    task: Option<TaskId>,
    framing: Framing,
}

async fn respond(mut engine: Engine, target: Target, version: ApiVersion, query: &Query) -> Result<Response> {
    // These routes have no parameter `until`.
    let request = LogsRequest { until: None, ..logs::request(query)? };
    let local_node = engine.local_node().await?;
    // Docker's CLI inspects each task that the details name, and gives up at one that no longer exists.
    let reads_removed = target.task.is_none() && request.since.is_some_and(|since| since > 0) && !request.details;
    let nodes = if reads_removed { engine.control.nodes().await? } else { Vec::new() };
    let removed_on = nodes.iter().filter(|node| node.state != NodeState::Down).map(|node| node.id).collect();

    let watch = StateWatch::services(&engine, vec![target.service.to_string()], RetryWindow::new(RETRY_TIMEOUT, drop));
    let watch = watch.await.map_err(ApiError::unavailable)?;
    let (mux, details, failure) = Default::default();
    let reader =
        Reader { engine, local_node, removed_on, target, request, watch, is_watching: true, mux, details, failure };
    let chunks = futures::stream::unfold(reader, |mut reader| async move { Some((Ok(reader.next().await?), reader)) });
    Ok(streaming(target.framing.content_type(version), chunks))
}

struct Reader {
    engine: Engine,
    local_node: String,
    /// The nodes that have yet to be asked for the logs of removed tasks.
    removed_on: Vec<NodeId>,
    target: Target,
    request: LogsRequest,
    watch: StateWatch,
    is_watching: bool,
    mux: LogMux,
    /// The attributes from which the Docker CLI builds its line prefix, by index in `mux`.
    details: Vec<String>,
    /// Why logs are missing. It is sent last, because clients stop reading at an error.
    failure: Option<String>,
}

impl Reader {
    async fn next(&mut self) -> Option<Bytes> {
        while self.is_watching || self.mux.is_active() {
            tokio::select! {
                event = self.mux.next(), if self.mux.is_active() => match event {
                    LogEvent::Lines(lines) if lines.is_empty() => {}
                    LogEvent::Lines(lines) => return Some(self.encode(&lines)),
                    LogEvent::Unavailable(_, status) => self.failure = Some(api::client::status_message(&status)),
                },
                view = self.watch.next(), if self.is_watching => match view {
                    Ok(view) => self.add_readers(&view),
                    Err(error) => {
                        (self.is_watching, self.mux) = (false, LogMux::new());
                        return Some(logs::encode_error(error, self.target.framing));
                    }
                },
            }
        }

        let failure = self.failure.take().filter(|_| !self.request.follow || !self.mux.is_complete())?;
        Some(logs::encode_error(format!("incomplete log stream: {failure}"), self.target.framing))
    }

    fn add_readers(&mut self, view: &ProjectState) {
        let (started, is_watching) =
            self.mux.expect_tasks(view, self.target.task, &LogScope::Main, self.request.follow);
        self.is_watching = is_watching;
        for StartedTask { task, node, container, .. } in started {
            let request = LogsRequest { container, ..self.request.clone() };
            self.mux.add_reader(self.source(node), request, task.status.state.is_terminal());
            self.details.push(format!(
                "com.docker.swarm.node.id={node},com.docker.swarm.service.id={},com.docker.swarm.task.id={}",
                task.service, task.id
            ));
        }

        if !self.removed_on.is_empty() {
            let removed = RemovedLogs::of_services(&view.services).narrow(&LogScope::Main, &view.tasks);
            for node in std::mem::take(&mut self.removed_on) {
                self.mux.add_reader(self.source(node), removed.request(node, &self.request), true);
                self.details.push(String::new());
            }
        }

        // All lines of a container that starts later are new.
        self.request.tail = None;
    }

    fn source(&self, node: NodeId) -> LogSource {
        let node = node.to_string();
        let remote = self.engine.on_node(&node).ok().filter(|_| node != self.local_node);
        LogSource { node: remote.as_ref().unwrap_or(&self.engine).node.clone(), is_proxied: remote.is_some() }
    }

    fn encode(&self, lines: &[(usize, Line)]) -> Bytes {
        let mut buffer = Vec::new();
        for (index, line) in lines {
            let mut parts: Vec<&[u8]> = Vec::with_capacity(5);
            if self.request.timestamps {
                parts.extend([line.time(), b" "]);
            }

            if let Some(details) = self.details.get(*index).filter(|_| self.request.details) {
                // Only for an admin, the text begins with the container's own attributes, if it has any, and a space.
                let separator = match self.engine.caller().role {
                    _ if line.is_continuation => " ",
                    Role::Admin if line.text().starts_with(b" ") => "",
                    Role::Admin => ",",
                    Role::Viewer | Role::Deployer => " ",
                };
                parts.extend([details.as_bytes(), separator.as_bytes()]);
            }

            parts.push(line.text());
            self.target.framing.append(&mut buffer, Channel::of(line.stderr), &parts);
        }
        buffer.into()
    }
}
