//! The node's events, in the format of `docker events`. Recent events are kept in memory, and new events are streamed
//! to subscribers.
//!
//! Both submodules are pure:
//! - [`life`]: derives events from container state transitions
//! - [`filter`]: matches events against a subscriber's filters

pub mod filter;
pub mod life;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use model::Timestamp;
use tokio::sync::broadcast;

use crate::clock;
use crate::containers::{BUILD_LABEL, Record};

/// The maximum number of events in the history.
const KEPT: usize = 4096;
/// The maximum size of the history, in bytes. It is needed because every container event repeats the labels of the
/// container's image.
const KEPT_BYTES: usize = 16 << 20;
/// The number of events that a slow subscriber can lag behind before it loses some.
const BACKLOG: usize = 4096;

/// The type of object that an event refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Container,
    Image,
    Volume,
    Network,
    /// A service. Only managers emit service, node, secret and config events.
    Service,
    Node,
    Secret,
    Config,
    Daemon,
}

impl Kind {
    /// Returns Docker's name for this event type.
    pub fn word(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Network => "network",
            Self::Service => "service",
            Self::Node => "node",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Daemon => "daemon",
        }
    }

    /// Parses Docker's name for an event type.
    pub fn of_word(word: &str) -> Option<Self> {
        let all = [
            Self::Container,
            Self::Image,
            Self::Volume,
            Self::Network,
            Self::Service,
            Self::Node,
            Self::Secret,
            Self::Config,
            Self::Daemon,
        ];
        all.into_iter().find(|kind| kind.word() == word)
    }

    /// Returns Docker's scope for this event type: `local` or `swarm`.
    pub fn scope(self) -> &'static str {
        match self {
            Self::Container | Self::Image | Self::Volume | Self::Network | Self::Daemon => "local",
            Self::Service | Self::Node | Self::Secret | Self::Config => "swarm",
        }
    }
}

/// An event, as shown by `orca events`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Happening {
    /// The time at which the event occurred.
    pub at: Timestamp,
    /// The type of the affected object.
    pub kind: Kind,
    /// The action, such as `start`, `die` or `health_status: healthy`.
    pub action: String,
    /// The ID of the affected object.
    pub id: String,
    /// The object's name, image and labels, plus attributes specific to the action.
    pub attributes: BTreeMap<String, String>,
}

impl Happening {
    /// Estimates the memory that the event occupies, in bytes.
    fn size(&self) -> usize {
        let entry = |(key, value): (&String, &String)| 2 * size_of::<String>() + key.len() + value.len();
        self.action.len() + self.attributes.iter().map(entry).sum::<usize>()
    }
}

/// The most recent events, bounded in number and in bytes.
#[derive(Debug, Default)]
struct History {
    events: VecDeque<Arc<Happening>>,
    bytes: usize,
}

impl History {
    fn push(&mut self, event: Arc<Happening>) {
        self.bytes += event.size();
        self.events.push_back(event);
        while (self.events.len() > KEPT || self.bytes > KEPT_BYTES)
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.size();
        }
    }
}

/// The node's event log: a bounded history and a live stream.
#[derive(Debug)]
pub struct Events {
    history: Mutex<History>,
    sender: broadcast::Sender<Arc<Happening>>,
}

impl Default for Events {
    fn default() -> Self {
        Self { history: Mutex::default(), sender: broadcast::Sender::new(BACKLOG) }
    }
}

impl Events {
    /// Records an event with the current time.
    pub fn record(&self, kind: Kind, action: impl Into<String>, id: impl Into<String>, more: &[(&str, String)]) {
        let attributes = more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
        self.note(kind, action.into(), id.into(), attributes);
    }

    /// Records an image pull or push. As in Docker, these events identify the image by name, unlike other image events.
    pub fn of_transfer(&self, action: &str, reference: &image::Reference) {
        self.record(Kind::Image, action, reference.familiar(), &[("name", reference.familiar_name())]);
    }

    /// Records a container event. Events of build containers are dropped.
    pub fn of_container(&self, record: &Record, action: impl Into<String>, more: &[(&str, String)]) {
        if record.labels.contains_key(BUILD_LABEL) {
            return;
        }
        let mut attributes = record.labels.clone();
        attributes.insert("image".into(), record.spec.image.clone());
        attributes.insert("name".into(), record.name.clone());
        attributes.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
        self.note(Kind::Container, action.into(), record.id.to_string(), attributes);
    }

    fn note(&self, kind: Kind, action: String, id: String, attributes: BTreeMap<String, String>) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        // Read the clock under the lock, so that events are ordered by time.
        let happening = Arc::new(Happening { at: clock::wall(), kind, action, id, attributes });
        history.push(happening.clone());
        // It is fine if there are no subscribers.
        let _ = self.sender.send(happening);
    }

    /// Returns the past events since `since` (none if it is `None`) and a receiver for future events. No event is lost
    /// between the two.
    pub fn follow(&self, since: Option<Timestamp>) -> (Vec<Arc<Happening>>, broadcast::Receiver<Arc<Happening>>) {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let past = since.map(|since| history.events.iter().filter(|event| event.at >= since).cloned().collect());
        (past.unwrap_or_default(), self.sender.subscribe())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_past_is_bounded_and_the_present_follows_it() {
        let events = Events::default();
        for number in 0..KEPT + 10 {
            events.record(Kind::Volume, "create", number.to_string(), &[("driver", "local".into())]);
        }
        let (past, mut present) = events.follow(Some(Timestamp(0)));
        assert_eq!((past.len(), past[0].id.as_str()), (KEPT, "10"));
        assert!(past.windows(2).all(|pair| pair[0].at <= pair[1].at));
        assert!(events.follow(None).0.is_empty());
        events.record(Kind::Image, "delete", "x", &[]);
        assert_eq!(present.try_recv().unwrap().action, "delete");
        events.of_transfer("pull", &"docker.io/library/busybox:1.36".parse().unwrap());
        let pulled = present.try_recv().unwrap();
        assert_eq!((pulled.id.as_str(), pulled.attributes["name"].as_str()), ("busybox:1.36", "busybox"));
    }

    #[test]
    fn history_is_bounded_in_bytes() {
        let events = Events::default();
        let label = [("label", "x".repeat(1 << 20))];
        for number in 0..40 {
            events.record(Kind::Container, "restart", number.to_string(), &label);
        }
        let (past, _) = events.follow(Some(Timestamp(0)));
        assert_eq!((past.len(), past[14].id.as_str()), (15, "39"));
    }
}
