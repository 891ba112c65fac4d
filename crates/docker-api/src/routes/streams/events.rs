//! Streams the events of this node and, on a manager, of the swarm.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api::node::{Event, EventsRequest};
use axum::Extension;
use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use axum::response::Response;
use bytes::Bytes;
use client::clock;
use futures::stream::{self, StreamExt, TryStreamExt};
use model::Timestamp;
use model::event::{Filters, NodeEvent};
use serde_json::Value;
use tonic::Streaming;

use super::event_feed::{EncodedEvent, Feeds, Subscription, read_swarm};
use super::params;
use crate::http::{ApiError, ApiVersion, Engine, Query, Result, streaming};

/// How long to wait for past swarm events. The node's events must be available while the cluster has no leader.
const SWARM_TIMEOUT: Duration = Duration::from_secs(5);
/// The media type in which a record separator precedes each value (RFC 7464).
const JSON_SEQUENCE: &str = "application/json-seq";

pub async fn events(
    mut engine: Engine,
    Extension(feeds): Extension<Feeds>,
    version: ApiVersion,
    headers: HeaderMap,
    query: Query,
) -> Result<Response> {
    let since = params::time(&query, "since")?;
    let until = params::time(&query, "until")?;
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(ApiError::bad_request("`since` time cannot be after `until` time"));
    }

    let filters = filters(&query)?;
    let subscription = feeds.subscribe(&mut engine).await?;
    let now = clock::now();

    // As in Docker, `until` alone starts at the oldest event.
    let past = match since.or(until.map(|_| 0)).filter(|since| *since <= now.0) {
        Some(since) => Some(History::open(engine, since, until.unwrap_or(now.0).min(now.0)).await?),
        None => None,
    };
    let until = until.map(Timestamp);
    let reader = Reader { past, subscription, filters, opened_at: now, last_swarm_event: Timestamp::NEVER, until };
    let lines = stream::unfold(Box::new(reader), |mut reader| async move { Some((reader.next().await?, reader)) });

    Ok(match preferred_media_type(&headers).filter(|_| version >= ApiVersion::EVENT_MEDIA_TYPES) {
        Some(JSON_SEQUENCE) => {
            streaming(JSON_SEQUENCE, lines.map_ok(|line: Bytes| Bytes::from([&b"\x1e"[..], &line[..]].concat())))
        }
        other => streaming(other.unwrap_or("application/json"), lines),
    })
}

/// Returns the first of the stream formats with the highest weight in `Accept`.
fn preferred_media_type(headers: &HeaderMap) -> Option<&'static str> {
    let weigh = |entry: &str| {
        let mut parts = entry.split(';').map(str::trim);
        let name = parts.next()?;
        let offer = ["application/jsonl", "application/x-ndjson", JSON_SEQUENCE].into_iter().find(|it| *it == name)?;
        let weight: f32 = parts.find_map(|part| part.strip_prefix("q=")).unwrap_or("1").parse().ok()?;
        (weight > 0.0).then_some((offer, weight))
    };

    let entries = headers.get_all(ACCEPT).iter().flat_map(|value| value.to_str().unwrap_or_default().split(','));
    entries.filter_map(weigh).min_by(|a, b| b.1.total_cmp(&a.1)).map(|(offer, _)| offer)
}

/// Ignores unknown keys, as Docker does on this route only.
fn filters(query: &Query) -> Result<Filters> {
    let mut given: serde_json::Map<String, Value> = query.json("filters")?;
    given.retain(|key, _| Filters::KEYS.contains(&key.as_str()));
    let known = docker_types::filters::Filters::from_json(&Value::Object(given).to_string(), Filters::KEYS)?;
    let mut by_key: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (key, value) in known.pairs() {
        by_key.entry(key.into()).or_default().push(value.into());
    }
    Filters::new(by_key).map_err(ApiError::bad_request)
}

/// The past events of the node and the swarm, merged by time.
struct History {
    local: stream::Fuse<Streaming<Event>>,
    next_local: Option<Event>,
    /// The request for the swarm's events, which is made only after the response headers have been sent.
    swarm_request: Option<(Engine, EventsRequest)>,
    swarm: VecDeque<Event>,
}

impl History {
    async fn open(mut engine: Engine, since: i64, until: i64) -> Result<Box<Self>> {
        let request = EventsRequest { since: Some(since), until: Some(until), ..EventsRequest::default() };
        let local = engine.node.events(request.clone()).await?.into_inner().fuse();
        Ok(Box::new(Self { local, next_local: None, swarm_request: Some((engine, request)), swarm: VecDeque::new() }))
    }

    async fn next(&mut self) -> Option<Event> {
        if let Some((engine, request)) = self.swarm_request.take() {
            let read = Box::pin(read_swarm(engine, request, |event| self.swarm.push_back(event)));
            let _ = tokio::time::timeout(SWARM_TIMEOUT, read).await;
        }
        if self.next_local.is_none() {
            self.next_local = self.local.next().await.and_then(Result::ok);
        }
        let local_at = self.next_local.as_ref().map_or(i64::MAX, |event| event.at);
        self.swarm.pop_front_if(|event| event.at <= local_at).or_else(|| self.next_local.take())
    }
}

/// The state of one stream. It is small once the history has been sent.
struct Reader {
    past: Option<Box<History>>,
    subscription: Subscription,
    filters: Filters,
    opened_at: Timestamp,
    /// The time of the newest swarm event in the history.
    last_swarm_event: Timestamp,
    until: Option<Timestamp>,
}

impl Reader {
    async fn next(&mut self) -> Option<Result<Bytes>> {
        while let Some(past) = &mut self.past
            && let Some(event) = Box::pin(past.next()).await
        {
            let Some(EncodedEvent { event, line }) = EncodedEvent::new(event) else { continue };
            if event.kind.scope(&event.attributes) == "swarm" {
                self.last_swarm_event = event.at;
            }
            if self.filters.matches(&event) {
                return Some(Ok(line));
            }
        }

        self.past = None;
        loop {
            let time_left = self.until.map_or(Duration::MAX, |until| until.since(clock::now()));
            match tokio::time::timeout(time_left, self.subscription.events.recv()).await.ok()? {
                Ok(live) if self.until.is_some_and(|until| live.event.at > until) => return None,
                Ok(live) if self.is_new(&live.event) && self.filters.matches(&live.event) => {
                    return Some(Ok(live.line.clone()));
                }
                Ok(_) => {}
                // Breaking the connection signals the client to catch up with `since`.
                Err(error) => return Some(Err(ApiError::internal(format!("events were lost: {error}")))),
            }
        }
    }

    /// Returns whether a live event follows the history.
    fn is_new(&self, event: &NodeEvent) -> bool {
        match event.kind.scope(&event.attributes) {
            // These times come from the leader's clock, and precede the commit of the change.
            "swarm" => event.at > self.last_swarm_event,
            // The clock may have been set back.
            _ => event.at > self.opened_at || clock::now() < self.opened_at,
        }
    }
}
