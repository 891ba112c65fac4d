//! Pulls and pushes images. A failure before the first message is an HTTP status, and a later one is the last message.

use api::image::progress::Event;
use api::image::{Progress, PullRequest, PushRequest};
use axum::http::HeaderMap;
use axum::response::Response;
use docker_types::convert;
use docker_types::types::JsonMessage;
use futures::{StreamExt, stream};
use tonic::{Code, Status, Streaming};

use super::reference;
use crate::http::{ApiError, Engine, Name, Query, Result, progress_lines};
use crate::registry_auth;

/// Pulls `name`, or all tags of the repository if the request has neither a tag nor a digest.
pub async fn pull(engine: Engine, name: &str, query: &Query, headers: &HeaderMap) -> Result<Response> {
    let name = reference::with_tag(name, query)?;
    let request = PullRequest {
        reference: name.to_string(),
        platform: reference::platform(query)?,
        all_tags: name.tag().is_none() && name.digest().is_none(),
        credentials: registry_auth::from_headers(headers),
        ..PullRequest::default()
    };

    let events = client::images::pull(&engine, request).await?;
    respond(events, Transfer::Pull { name: name.familiar(), changed: false }).await.map_err(|status| {
        match status.code() {
            // A registry does not reveal whether a repository is private or missing.
            Code::PermissionDenied => ApiError::not_found(status.message()),
            _ => status.into(),
        }
    })
}

/// Pushes one tag, or all tags of the repository if the request has none.
pub async fn push(engine: Engine, Name(name): Name, query: Query, headers: HeaderMap) -> Result<Response> {
    let name = reference::with_tag(&name, &query)?;
    let request = PushRequest {
        reference: name.to_string(),
        all_tags: name.tag().is_none(),
        credentials: registry_auth::from_headers(&headers),
        platform: reference::platform(&query)?,
        images: Vec::new(),
    };
    let events = client::images::push(&engine, request).await?;
    Ok(respond(events, Transfer::Push).await?)
}

enum Transfer {
    /// `changed` is true if any tag so far refers to a new image.
    Pull {
        name: String,
        changed: bool,
    },
    Push,
}

impl Transfer {
    fn messages(&mut self, progress: Progress) -> Vec<JsonMessage> {
        if let (Self::Pull { changed, .. }, Some(Event::Done(done))) = (&mut *self, &progress.event) {
            *changed |= done.changed;
        }
        convert::transfer_messages(progress, matches!(self, Self::Push))
    }

    fn summary(self) -> Vec<JsonMessage> {
        match self {
            Self::Pull { name, changed } => vec![JsonMessage::status(convert::pull_status(&name, changed))],
            Self::Push => Vec::new(),
        }
    }
}

/// Waits for the first event, and then streams the messages. Dropping the response cancels the transfer.
async fn respond(mut events: Streaming<Progress>, transfer: Transfer) -> Result<Response, Status> {
    let first = events.message().await?;
    let events = stream::iter(first.map(Ok)).chain(events);
    let batches = stream::unfold(Some((events, transfer)), |state| async move {
        let (mut events, mut transfer) = state?;
        Some(match events.next().await {
            Some(Ok(progress)) => (transfer.messages(progress), Some((events, transfer))),
            Some(Err(status)) => (vec![JsonMessage::error(api::client::status_message(&status))], None),
            None => (transfer.summary(), None),
        })
    });
    Ok(progress_lines(batches.flat_map(stream::iter)))
}
