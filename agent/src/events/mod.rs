//! The node's events, in the format of `docker events`. Recent events are kept in memory, and new events are streamed
//! to subscribers.
//!
//! [`transitions`] derives events from container state transitions, and is pure.

pub mod transitions;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;

use model::Timestamp;
use model::event::{EventType, NodeEvent};
use parking_lot::Mutex;
use tokio::sync::broadcast;

use crate::clock;
use crate::record::{ContainerRecord, Owner};

/// The maximum number of events in the history.
const MAX_HISTORY_EVENTS: usize = 4096;
/// The maximum size of the history, in bytes. Limiting the event count is not enough, because every container event
/// repeats the labels of the container's image.
const MAX_HISTORY_BYTES: usize = 16 << 20;
/// The number of events that a slow subscriber can lag behind before it loses some.
const BACKLOG: usize = 4096;

/// An event, and the owner of its container. The attributes prove no owner, because an image can set them.
#[derive(Debug)]
pub struct LoggedEvent {
    event: NodeEvent,
    pub owner: Option<Owner>,
}

impl Deref for LoggedEvent {
    type Target = NodeEvent;

    fn deref(&self) -> &NodeEvent {
        &self.event
    }
}

/// Estimates the memory that an event occupies, in bytes.
fn event_size(event: &NodeEvent) -> usize {
    let entry = |(key, value): (&String, &String)| 2 * size_of::<String>() + key.len() + value.len();
    event.action.len() + event.attributes.iter().map(entry).sum::<usize>()
}

/// The most recent events, bounded in number and in bytes.
#[derive(Debug, Default)]
struct History {
    events: VecDeque<Arc<LoggedEvent>>,
    bytes: usize,
}

impl History {
    fn push(&mut self, event: Arc<LoggedEvent>) {
        self.bytes += event_size(&event);
        self.events.push_back(event);
        while (self.events.len() > MAX_HISTORY_EVENTS || self.bytes > MAX_HISTORY_BYTES)
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= event_size(&oldest);
        }
    }
}

/// The node's event log: a bounded history and a live stream.
#[derive(Debug)]
pub struct Events {
    history: Mutex<History>,
    sender: broadcast::Sender<Arc<LoggedEvent>>,
}

impl Default for Events {
    fn default() -> Self {
        Self { history: Mutex::default(), sender: broadcast::Sender::new(BACKLOG) }
    }
}

impl Events {
    /// Records an event with the current time.
    pub fn record(&self, kind: EventType, action: impl Into<String>, id: impl Into<String>, extra: &[(&str, String)]) {
        let attributes = extra.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
        self.publish(kind, action.into(), id.into(), attributes, None);
    }

    /// Records an image pull or push. As in Docker, these events identify the image by name, unlike other image events.
    pub fn record_image_transfer(&self, action: &str, reference: &oci::Reference) {
        self.record(EventType::Image, action, reference.familiar(), &[("name", reference.familiar_name())]);
    }

    /// Records a container event. Events of hidden containers are dropped.
    pub fn record_container(&self, record: &ContainerRecord, action: impl Into<String>, extra: &[(&str, String)]) {
        if record.is_hidden() {
            return;
        }
        let mut attributes = record.labels.clone();
        attributes.insert("image".into(), record.spec.image.clone());
        attributes.insert("name".into(), record.name.clone());
        attributes.extend(extra.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
        let owner = Owner::of(record.task, &record.spec);
        self.publish(EventType::Container, action.into(), record.id.to_string(), attributes, owner);
    }

    fn publish(
        &self,
        kind: EventType,
        action: String,
        id: String,
        attributes: BTreeMap<String, String>,
        owner: Option<Owner>,
    ) {
        let mut history = self.history.lock();
        // Read the clock under the lock, so that events are ordered by time.
        let event =
            Arc::new(LoggedEvent { event: NodeEvent { at: clock::wall(), kind, action, id, attributes }, owner });
        history.push(event.clone());
        // It is fine if there are no subscribers.
        let _ = self.sender.send(event);
    }

    /// Returns the past events since `since` (none if it is `None`) and a receiver for future events. No event is lost
    /// between the two.
    pub fn follow(&self, since: Option<Timestamp>) -> (Vec<Arc<LoggedEvent>>, broadcast::Receiver<Arc<LoggedEvent>>) {
        let history = self.history.lock();
        let past = since.map(|since| history.events.iter().filter(|event| event.at >= since).cloned().collect());
        (past.unwrap_or_default(), self.sender.subscribe())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_by_count_and_subscribers_get_new_events() {
        let events = Events::default();
        for number in 0..MAX_HISTORY_EVENTS + 10 {
            events.record(EventType::Volume, "create", number.to_string(), &[("driver", "local".into())]);
        }

        let (past, mut present) = events.follow(Some(Timestamp(0)));
        assert_eq!((past.len(), past[0].id.as_str()), (MAX_HISTORY_EVENTS, "10"));
        assert!(past.windows(2).all(|pair| pair[0].at <= pair[1].at));
        assert!(events.follow(None).0.is_empty());

        events.record(EventType::Image, "delete", "x", &[]);
        assert_eq!(present.try_recv().unwrap().action, "delete");
        events.record_image_transfer("pull", &"docker.io/library/busybox:1.36".parse().unwrap());
        let pulled = present.try_recv().unwrap();
        assert_eq!((pulled.id.as_str(), pulled.attributes["name"].as_str()), ("busybox:1.36", "busybox"));
    }

    #[test]
    fn history_is_bounded_in_bytes() {
        let events = Events::default();
        let label = [("label", "x".repeat(1 << 20))];
        for number in 0..40 {
            events.record(EventType::Container, "restart", number.to_string(), &label);
        }
        let (past, _) = events.follow(Some(Timestamp(0)));
        assert_eq!((past.len(), past[14].id.as_str()), (15, "39"));
    }
}
