//! Reads the events of services, nodes, networks, secrets and configs from the managers' audit log.

use std::time::Duration;

use api::client::PolicyChannel;
use api::control::WatchAuditLogRequest;
use api::control::control_client::ControlClient;
use api::node::{Event, EventsRequest};
use api::types::AuditEvent;
use model::Timestamp;
use model::event::{EventType, Filters, NodeEvent};
use tokio::sync::mpsc;
use tonic::Status;

use crate::clock;

/// The delay before a broken stream is reopened.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// An item of an event stream.
pub enum StreamItem {
    /// An event from a node or from the managers.
    Event(Event),
    /// A notice that events from a source are missing. Holds the name of the source (a node or the managers) and the
    /// error.
    Missing(String, Status),
}

/// Forwards the managers' events until the receiver is dropped or `until` is reached. Resumes after an interruption
/// without losing events.
pub async fn follow_managers(
    mut control: ControlClient<PolicyChannel>,
    filters: Filters,
    request: EventsRequest,
    sender: mpsc::Sender<StreamItem>,
) {
    // As on a node, `until` alone starts at the oldest event.
    let since = Some(request.since.or(request.until.map(|_| 0)).unwrap_or_else(|| clock::now().0));
    // The state version of the last event, and how many events of that version have been forwarded.
    let mut last_version = 0_u64;
    let mut forwarded = 0_usize;
    let mut gap_reported = false;
    loop {
        let time_left = request.until.map_or(Duration::MAX, |until| Timestamp(until).since(clock::now()));
        let follow = !time_left.is_zero();
        let audit_request = WatchAuditLogRequest { since, after: last_version.saturating_sub(1), follow };
        let mut repeated = forwarded;
        let read = async {
            let mut entries = control.watch_audit_log(audit_request).await?.into_inner();
            while let Some(entry) = entries.message().await? {
                let version = entry.version;
                if version == last_version && repeated > 0 {
                    repeated -= 1;
                    continue;
                }

                let is_late = request.until.is_some_and(|until| entry.at > until);
                if let Some(event) = audit_event(entry, &filters).filter(|_| !is_late)
                    && sender.send(StreamItem::Event(event)).await.is_err()
                {
                    break;
                }

                forwarded = if version == last_version { forwarded + 1 } else { 1 };
                (last_version, repeated, gap_reported) = (version, 0, false);
            }
            Ok::<_, Status>(())
        };

        // At `until`, a slow reader may be behind. The last request fetches the rest and has no time limit.
        let Ok(result) = tokio::time::timeout(if follow { time_left } else { Duration::MAX }, read).await else {
            continue;
        };
        if let Err(error) = result
            && !std::mem::replace(&mut gap_reported, true)
        {
            let _ = sender.send(StreamItem::Missing("the managers".into(), error)).await;
        }

        if !follow || sender.is_closed() {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Converts an audit log entry to an event. Returns `None` if the event does not match the filters or its type is not
/// swarm-scoped.
fn audit_event(entry: AuditEvent, filters: &Filters) -> Option<Event> {
    let kind = EventType::from_name(&entry.kind)?;
    // Users never see the managers' `bridge` network, because each node has a local one.
    if kind == EventType::Network && entry.name == "bridge" {
        return None;
    }

    let mut attributes = entry.attributes;
    attributes.insert("name".into(), entry.name);
    if !entry.actor.is_empty() {
        attributes.insert("by".into(), entry.actor);
    }
    let event = NodeEvent { at: Timestamp(entry.at), kind, action: entry.action, id: entry.id, attributes };
    let is_match = kind.scope(&event.attributes) == "swarm" && filters.matches(&event);
    let NodeEvent { at, kind, action, id, attributes } = event;
    let attributes = attributes.into_iter().collect();
    is_match.then(|| Event { at: at.0, r#type: kind.as_str().into(), action, id, attributes })
}
