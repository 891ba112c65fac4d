//! Counts how each attempt ended for its client, as evidence for a canary release.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Response, StatusCode, header};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use crate::balancer::{Backend, Choice};
use crate::counts::Recorder;
use crate::options::Limits;
use crate::upload::{self, Progress};
use crate::{headers, liveness};

/// The status of an exchange that is abandoned or overdue. Like any 4xx status, either side may have caused it.
const UNFINISHED: StatusCode = StatusCode::REQUEST_TIMEOUT;

/// How an attempt ended.
#[derive(Clone, Copy)]
pub enum End {
    /// The task sent all of the response that the client was ready to read.
    Delivered,
    /// The client left while it was waiting for the task.
    Abandoned,
    /// The connection to the task failed, or the response was invalid, late or cut short.
    Failed,
}

/// Follows one attempt. If it is dropped without an [`End`], the attempt is not counted.
pub struct Observer {
    attempt: Rc<Attempt>,
    /// Counts an exchange that hangs, because it may not end before the verdict.
    overdue: JoinHandle<()>,
    /// Whether the response is a stream without a natural end, which was counted when it began.
    is_stream: bool,
}

struct Attempt {
    recorder: Arc<Recorder>,
    backend: Arc<Backend>,
    probe_port: u16,
    upload: Option<Rc<Progress>>,
    started: Instant,
    status: Cell<StatusCode>,
    /// The time until the response header, once there is one.
    latency: Cell<Option<Duration>>,
}

impl Observer {
    /// Starts to follow an attempt, if its service has a canary release.
    pub fn start(choice: &Choice, upload: Option<&Rc<Progress>>, limits: &Limits) -> Option<Self> {
        let attempt = Rc::new(Attempt {
            recorder: choice.recorder.clone()?,
            backend: Arc::clone(&choice.backend),
            probe_port: limits.probe_port,
            upload: upload.cloned(),
            started: Instant::now(),
            status: Cell::new(UNFINISHED),
            latency: Cell::new(None),
        });

        let overdue = spawn_local(Rc::clone(&attempt).blame_when_overdue(limits.overdue_time));
        Some(Self { attempt, overdue, is_stream: false })
    }

    /// Records the response header.
    pub fn respond<B>(&mut self, response: &Response<B>) {
        let status = response.status();
        self.attempt.latency.set(Some(self.attempt.waiting_time()));
        self.attempt.status.set(if status == StatusCode::NOT_MODIFIED { StatusCode::OK } else { status });
        self.read_grpc_status(response.headers());

        let media_type = response.headers().get(header::CONTENT_TYPE);
        self.is_stream = status == StatusCode::SWITCHING_PROTOCOLS
            || media_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
        if self.is_stream {
            self.overdue.abort();
            self.attempt.count_response();
        }
    }

    /// Records the error in a gRPC response's header or trailers.
    pub fn read_grpc_status(&self, fields: &HeaderMap) {
        if let Some(error) = headers::grpc_error(fields) {
            self.attempt.status.update(|status| status.max(error));
        }
    }

    /// Counts the attempt.
    pub fn end(self, end: End) {
        let attempt = &self.attempt;
        let upload = attempt.upload.as_ref();
        let is_upload_broken = upload.is_some_and(|upload| upload.client_error.get().is_some());
        let is_uploading = upload.is_some_and(|upload| upload.is_waiting_for_client.get());

        match end {
            End::Failed if !is_upload_broken => attempt.blame(StatusCode::BAD_GATEWAY),
            _ if self.is_stream => {}
            End::Abandoned if !is_upload_broken && !is_uploading => attempt.blame(UNFINISHED),
            _ => attempt.count_response(),
        }
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.overdue.abort();
    }
}

impl Attempt {
    fn waiting_time(&self) -> Duration {
        upload::waiting_time(self.upload.as_deref(), self.started)
    }

    fn count_response(&self) {
        if let Some(latency) = self.latency.get() {
            self.recorder.record(self.status.get(), latency);
        }
    }

    async fn blame_when_overdue(self: Rc<Self>, limit: Duration) {
        while let Some(remaining) = limit.checked_sub(self.waiting_time()) {
            sleep(remaining).await;
        }
        self.blame(UNFINISHED);
    }

    /// Counts a failure against the task's version, unless the task's node is lost.
    fn blame(self: &Rc<Self>, status: StatusCode) {
        let attempt = Rc::clone(self);
        let status = status.max(self.status.get());
        let latency = self.latency.get().unwrap_or_else(|| self.waiting_time());

        spawn_local(async move {
            // Once the managers have withdrawn a lost task, this node's own firewall may answer the probe.
            if liveness::is_node_reachable(&attempt.backend, attempt.probe_port).await && !attempt.backend.is_removed()
            {
                attempt.recorder.record(status, latency);
            }
        });
    }
}
