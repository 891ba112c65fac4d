//! `POST /build` and `POST /build/cancel`.

use std::sync::Arc;

use api::image::BuildStart;
use axum::Extension;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use docker_api::http::{ApiError, Engine, Query, Result, progress_lines};
use docker_api::registry_auth::RegistryConfig;
use docker_types::types::JsonMessage;
use futures::stream::{self, BoxStream, StreamExt};
use futures::{FutureExt, future};
use prost::Message;
use serde_json::json;
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::Status;

use super::classic::{self, Transcript};
use super::export::{IMAGE_ID, IMAGE_NAMES, Outputs};
use super::job::Job;
use super::proto::{Attrs, SolveRequest, StatusUpdate};
use super::session::Client;
use super::state::{Frontend, State};
use super::status::{Events, Progress};
use super::table::RENDEZVOUS_TIMEOUT;
use super::transfer::{chunks, receive_archive};
use super::{inputs, options, query};
use crate::client::{self, BuildContext, Fetcher};
use crate::solve::FailureParts;

/// Builds an image. Invalid parameters and inputs cause an error status, and later failures an error message.
pub async fn build(
    engine: Engine,
    Extension(state): Extension<Arc<State>>,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    let frontend = Frontend { engine, state };
    if let Some(id) = query.get("buildid").and_then(|id| id.strip_prefix("upload-request:")) {
        return pass_upload(&frontend, id, body).await;
    }

    let request = query::to_request(&query)?;
    let cancel = Arc::new(Notify::new());
    let outputs = Outputs::parse(&request).map_err(Status::from)?;
    let format = Format { is_classic: query::is_classic(&query)?, is_quiet: query.flag("q") };
    let register = |id| frontend.state.cancels.register(frontend.engine.caller(), id, cancel.clone());
    let registration = query.get("buildid").map(register).transpose()?;
    let (fetcher, transfers) = frontend.fetcher();
    let (progress, events) = Progress::channel();
    let client =
        Client { logins: RegistryConfig::from_headers(&headers), ..frontend.client(&request.session, &fetcher).await? };
    let permit = frontend.wait_for_turn().await;
    let load = Box::pin(load(&frontend, request, client, format, query.get("remote"), body));
    let job = unless_cancelled(&cancel, progress.step("[internal] load build definition", load)).await?;
    let (finished, last) = oneshot::channel();
    let work = async move {
        let _guards = (registration, transfers, permit);
        let _ = finished.send(format.result(unless_cancelled(&cancel, outputs.write(&job, &progress)).await));
        stream::empty()
    };

    let last = last.map(|last| stream::iter(last.unwrap_or_default())).flatten_stream();
    // The response drives the build, so a client that disconnects cancels it.
    Ok(progress_lines(stream::select(work.boxed().flatten_stream(), format.progress(events)).chain(last)))
}

/// Cancels one of the caller's builds. As in Docker, an unknown ID is not an error.
pub async fn cancel(engine: Engine, Extension(state): Extension<Arc<State>>, query: Query) -> Result<()> {
    let id = query.get("id").ok_or_else(|| ApiError::bad_request("build ID not provided"))?;
    if let Some(cancel) = state.cancels.get(engine.caller(), id) {
        cancel.notify_one();
    }
    Ok(())
}

async fn unless_cancelled<T>(cancel: &Notify, work: impl Future<Output = client::Result<T>>) -> Result<T, Status> {
    tokio::select! {
        result = work => Ok(result?),
        () = cancel.notified() => Err(Status::cancelled("the build was cancelled")),
    }
}

/// Loads the inputs from the place that the `remote` parameter selects.
async fn load(
    frontend: &Frontend,
    mut request: SolveRequest,
    client: Client,
    format: Format,
    remote: Option<&str>,
    body: Body,
) -> client::Result<Job> {
    let start = BuildStart { classic: format.is_classic, ..options::settings(&request)? };
    let context = match remote {
        None => Some(receive_body(body, &client.fetcher).await?),
        Some("upload-request") => Some(receive_upload(frontend, &request.id, &client.fetcher).await?),
        Some("client-session") => None,
        Some(url) => {
            request.attrs.insert("context".into(), url.into());
            None
        }
    };

    let job = inputs::load(frontend, &request, client, start, context).await?;
    // Docker responds to a syntax error with status 400.
    crate::dockerfile::Dockerfile::parse_bytes(&job.start.dockerfile).map_err(client::Error::input)?;
    Ok(job)
}

async fn receive_body(body: Body, fetcher: &Fetcher) -> client::Result<BuildContext> {
    receive_archive(chunks(body.into_data_stream(), Vec::from), fetcher).await
}

/// Receives a context that the client sends in a second request.
async fn receive_upload(frontend: &Frontend, id: &str, fetcher: &Fetcher) -> client::Result<BuildContext> {
    let (sender, mut uploads) = mpsc::channel(1);
    let _registration = frontend.state.uploads.register(frontend.engine.caller(), id, sender)?;
    let upload = tokio::time::timeout(RENDEZVOUS_TIMEOUT, uploads.recv()).await.ok().flatten();
    let (body, _reading) = upload.ok_or_else(|| client::Error::input("the client did not upload the build context"))?;
    receive_body(body, fetcher).await
}

/// Passes the body of that second request to its build, which reports any error.
async fn pass_upload(frontend: &Frontend, id: &str, body: Body) -> Result<Response> {
    let (reading, read) = oneshot::channel();
    let _ = frontend.state.uploads.wait(frontend.engine.caller(), id).await?.try_send((body, reading));
    let _ = read.await;
    Ok(().into_response())
}

/// The format of a build's response.
#[derive(Clone, Copy)]
struct Format {
    is_classic: bool,
    is_quiet: bool,
}

impl Format {
    fn progress(self, events: Events) -> BoxStream<'static, JsonMessage> {
        if self.is_quiet {
            return stream::empty().boxed();
        }
        if self.is_classic {
            let mut transcript = Transcript::default();
            return events.subscribe().filter_map(move |event| future::ready(transcript.message(event))).boxed();
        }
        let trace = |update: StatusUpdate| aux("moby.buildkit.trace", STANDARD.encode(update.encode_to_vec()).into());
        events.into_updates(agent::clock::wall().0.to_string()).map(trace).boxed()
    }

    fn result(self, result: Result<Attrs, Status>) -> Vec<JsonMessage> {
        let metadata = match result {
            Ok(metadata) => metadata,
            // The full message has the output of the failed step, which the client has not seen.
            Err(status) if self.is_quiet && self.is_classic => {
                return vec![
                    JsonMessage::stream(format!("{}\n", status.message())),
                    classic::failure(FailureParts::from(&status)),
                ];
            }
            Err(status) if self.is_classic => return vec![classic::failure(FailureParts::from(&status))],
            Err(status) => return vec![JsonMessage::error(FailureParts::from(&status).reason)],
        };

        let Some(id) = metadata.get(IMAGE_ID) else { return Vec::new() };
        if self.is_quiet {
            return vec![JsonMessage::stream(format!("{id}\n"))];
        }
        if !self.is_classic {
            return vec![aux("moby.image.id", json!({ "ID": id }))];
        }

        let mut messages = vec![JsonMessage::aux(json!({ "ID": id }))];
        messages.extend(classic::success(id, options::text(&metadata, IMAGE_NAMES).unwrap_or_default()));
        messages
    }
}

fn aux(id: &str, value: serde_json::Value) -> JsonMessage {
    JsonMessage { id: id.to_owned(), ..JsonMessage::aux(value) }
}
