//! Streams a container's logs.

use std::fmt::Display;

use api::node::{LogBatch, LogsRequest};
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt;
use tonic::{Code, Streaming};

use super::params;
use super::stdio::{Channel, Framing};
use crate::http::{ApiError, ApiVersion, Engine, Name, Query, Result, streaming};

pub async fn container_logs(engine: Engine, Name(name): Name, version: ApiVersion, query: Query) -> Result<Response> {
    let request = request(&query)?;
    let (engine, container) = engine.locate(&name).await?;
    let framing = Framing::of(params::has_terminal(&container));
    // Compose opens a new stream for each run, and would print lines twice if the old stream continued.
    let batches = open(engine, LogsRequest { container: container.id, until_exit: true, ..request }).await?;
    let chunks = batches.map(move |batch| match batch {
        Ok(batch) => Ok(encode(&batch, framing)),
        Err(status) => Ok(encode_error(api::client::status_message(&status), framing)),
    });
    Ok(streaming(framing.content_type(version), chunks))
}

/// Parses the parameters of a logs route into a request without a container.
pub fn request(query: &Query) -> Result<LogsRequest> {
    if !query.flag("stdout") && !query.flag("stderr") {
        return Err(ApiError::bad_request("Bad parameters: you must choose at least one stream"));
    }

    Ok(LogsRequest {
        container: String::new(),
        follow: query.flag("follow"),
        // As in Docker, anything but a number of lines means all lines.
        tail: query.get("tail").and_then(|tail| tail.parse().ok()),
        since: params::time(query, "since")?,
        until: params::time(query, "until")?.filter(|until| *until != 0),
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        timestamps: query.flag("timestamps"),
        details: query.flag("details"),
        until_exit: false,
        small_batches: false,
        removed: None,
    })
}

/// Starts reading logs. Returns status 501, which Compose tolerates, if the container stores none.
pub async fn open(mut engine: Engine, request: LogsRequest) -> Result<Streaming<LogBatch>> {
    match engine.node.logs_batched(request).await {
        Err(status) if status.code() == Code::FailedPrecondition => {
            Err(ApiError::not_implemented("configured logging driver does not support reading"))
        }
        response => Ok(response?.into_inner()),
    }
}

/// Gives each line its own frame, because clients treat a frame as one message with one timestamp.
fn encode(batch: &LogBatch, framing: Framing) -> Bytes {
    let mut buffer = Vec::new();
    for run in &batch.runs {
        for line in run.text.split_inclusive(|byte| *byte == b'\n') {
            framing.append(&mut buffer, Channel::of(run.stderr), &[line]);
        }
    }
    buffer.into()
}

/// Encodes a failure that occurs after the response headers.
pub fn encode_error(error: impl Display, framing: Framing) -> Bytes {
    let mut buffer = Vec::new();
    framing.append(&mut buffer, Channel::Error, &[format!("Error grabbing logs: {error}\n").as_bytes()]);
    buffer.into()
}
