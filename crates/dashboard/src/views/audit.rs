//! The audit logs of the cluster and of its nodes. The browser merges them, so a slow node delays no cluster event.

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::Connection;
use api::types::AuditEvent;
use futures::Stream;
use model::Timestamp;
use serde::Serialize;

use super::per_node::{self, MissingNode, ask_nodes};
use super::rows::EventRow;
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// The number of node entries in the view. Nodes get equal shares, so that one cannot displace another's entries.
const ENTRIES_MAX: usize = 3000;
const TEXT_BYTES_MAX: usize = 512;
const ATTRIBUTES_MAX: usize = 8;
/// Concurrent requests are not recorded in the order of their times, so the end of a log is read again.
const OVERLAP_NS: i64 = 60_000_000_000;
const MIN_INTERVAL: Duration = Duration::from_secs(3);
/// Every request passes through the leader, so larger clusters are polled less often.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(300);

/// The local changes and denied requests that nodes have recorded.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct NodeAudit {
    logs: Vec<NodeLog>,
    missing: Vec<MissingNode>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct NodeLog {
    id: String,
    name: String,
    events: Vec<EventRow>,
    /// Whether the node has older entries.
    truncated: bool,
}

/// The newest entries of one node, oldest first.
#[derive(Default)]
struct Tail {
    events: Vec<AuditEvent>,
    truncated: bool,
}

impl Tail {
    /// Returns the time from which the log must be read next.
    fn since(&self) -> Timestamp {
        Timestamp(self.events.last().map_or(0, |event| event.at.saturating_sub(OVERLAP_NS)))
    }

    /// Replaces the entries from [`since`](Self::since) on with `newer`.
    fn merge(&mut self, newer: Self, limit: usize) {
        let since = self.since();
        self.events.retain(|event| event.at < since.0);
        self.events.extend(newer.events);
        self.truncated |= newer.truncated;
        self.keep_newest(limit);
    }

    fn keep_newest(&mut self, limit: usize) {
        self.events.sort_by_key(|event| event.at);
        let excess = self.events.len().saturating_sub(limit);
        self.events.drain(..excess);
        self.events.shrink_to_fit();
        self.truncated |= excess > 0;
    }
}

/// Lists the cluster's events, oldest first. With `automatic`, includes the changes that the managers made.
pub fn cluster(snapshot: &Snapshot, automatic: bool) -> Result<Vec<EventRow>> {
    let events = snapshot.require()?.events().filter(|event| automatic || !event.actor.is_empty());
    Ok(events.map(EventRow::from).collect())
}

/// Follows the log of the node with this ID, or of all nodes.
pub fn nodes(app: App, node: Option<String>) -> impl Stream<Item = Result<NodeAudit>> + Send {
    let follower = Follower { app, node, tails: BTreeMap::new(), delay: Duration::ZERO };
    futures::stream::unfold(follower, |mut follower| async move {
        tokio::time::sleep(follower.delay).await;
        follower.app.cluster.subscribe().wait_for(|snapshot| !snapshot.is_connecting()).await.map(drop).ok()?;
        let view = follower.poll().await;
        Some((view, follower))
    })
}

struct Follower {
    app: App,
    node: Option<String>,
    /// By node ID.
    tails: BTreeMap<String, Tail>,
    delay: Duration,
}

impl Follower {
    async fn poll(&mut self) -> Result<NodeAudit> {
        let snapshot = self.app.cluster.snapshot();
        let mut targets = per_node::targets(&snapshot);
        targets.retain(|target| self.node.as_ref().is_none_or(|id| *id == target.id));
        self.delay = MIN_INTERVAL.max(INTERVAL_PER_NODE * targets.len() as u32);

        // The daemon would deny each poll, and record the denial in the log.
        if !self.app.is_admin() {
            return Err(ApiError::forbidden("only admins can read the audit logs of nodes"));
        }

        let limit = ENTRIES_MAX.div_ceil(targets.len().max(1));
        self.tails.retain(|id, _| targets.iter().any(|target| target.id == *id));
        let (responses, missing) = ask_nodes(&self.app, targets.clone(), |client, target| {
            read(client, self.tails.get(&target.id).map_or(Timestamp(0), Tail::since), limit)
        })
        .await;

        for (target, mut newer) in responses {
            for id in newer.events.iter_mut().filter_map(|event| event.attributes.get_mut("target")) {
                if let Some(node) = snapshot.find_node(id) {
                    *id = node.name();
                }
            }
            self.tails.entry(target.id).or_default().merge(newer, limit);
        }

        let logs = targets.into_iter().filter_map(|target| {
            let tail = self.tails.get(&target.id)?;
            let events = tail.events.iter().map(EventRow::from).collect();
            Some(NodeLog { id: target.id, name: target.name, events, truncated: tail.truncated })
        });
        Ok(NodeAudit { logs: logs.collect(), missing })
    }
}

async fn read(mut client: Connection, since: Timestamp, limit: usize) -> Result<Tail> {
    let mut tail = Tail { events: explain::node_audit::read(&mut client, since).await?, truncated: false };
    tail.keep_newest(limit);
    tail.events.iter_mut().for_each(shorten);
    Ok(tail)
}

/// Bounds the memory of an event from an untrusted node.
fn shorten(event: &mut AuditEvent) {
    let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    for text in [&mut event.actor, &mut event.kind, &mut event.action, &mut event.id, &mut event.name] {
        *text = cut(text);
    }
    event.attributes =
        event.attributes.iter().take(ATTRIBUTES_MAX).map(|(key, value)| (cut(key), cut(value))).collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn tail_of(seconds: &[i64]) -> Tail {
        let events = seconds.iter().map(|at| AuditEvent { at: at * SECOND, ..AuditEvent::default() });
        Tail { events: events.collect(), truncated: false }
    }

    #[test]
    fn overlapping_read_adds_late_entries_without_duplicates() {
        let mut tail = tail_of(&[10, 40, 100]);
        assert_eq!(tail.since(), Timestamp(40 * SECOND));
        tail.merge(tail_of(&[40, 100, 99, 101]), 5);
        assert_eq!(tail.events, tail_of(&[10, 40, 99, 100, 101]).events);
        assert!(!tail.truncated);

        tail.merge(tail_of(&[100, 99, 101, 102]), 5);
        assert_eq!(tail.events, tail_of(&[40, 99, 100, 101, 102]).events);
        assert!(tail.truncated);
    }

    #[test]
    fn oversized_event_is_cut_at_a_character_boundary() {
        let attributes = (0..100).map(|key| (key.to_string(), "x".repeat(9000))).collect();
        let mut event = AuditEvent { name: "€".repeat(9000), attributes, ..AuditEvent::default() };
        shorten(&mut event);
        assert_eq!(event.name, "€".repeat(170));
        assert_eq!(event.attributes.values().map(String::len).sum::<usize>(), ATTRIBUTES_MAX * TEXT_BYTES_MAX);
    }
}
