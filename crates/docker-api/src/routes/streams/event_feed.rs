//! Shares the live events among all streams of one user, so that an idle stream costs little more than its connection.
//!
//! Each user has a separate feed, because the gRPC API decides what a user may see.

use std::sync::{Arc, Weak};

use api::node::{Event, EventsRequest};
use bytes::Bytes;
use client::clock;
use client::swarm_events::{StreamItem, follow_managers};
use docker_types::convert::event_message;
use model::Timestamp;
use model::access::Principal;
use model::event::{EventType, Filters, NodeEvent};
use tokio::sync::{Mutex, broadcast, mpsc};
use tokio::task::AbortHandle;
use tonic::Streaming;

use crate::http::{Engine, Result};

/// The number of events that a client may fall behind before its stream is closed.
const BACKLOG: usize = 4096;

/// An event with its JSON, which is encoded once for all streams.
pub struct EncodedEvent {
    pub event: NodeEvent,
    pub line: Bytes,
}

impl EncodedEvent {
    /// Returns `None` for a type of event that this release does not know.
    pub fn new(event: Event) -> Option<Self> {
        let line = (serde_json::to_string(&event_message(&event)).ok()? + "\n").into();
        let Event { at, r#type, action, id, attributes } = event;
        let kind = EventType::from_name(&r#type)?;
        Some(Self { event: NodeEvent { at: Timestamp(at), kind, action, id, attributes }, line })
    }
}

/// The task that reads a user's events. It stops with the last subscription.
struct Feed {
    user: Principal,
    sender: broadcast::WeakSender<Arc<EncodedEvent>>,
    task: AbortHandle,
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The live events of one stream.
pub struct Subscription {
    pub events: broadcast::Receiver<Arc<EncodedEvent>>,
    _feed: Arc<Feed>,
}

/// The feeds of the users that have open streams.
#[derive(Clone, Default)]
pub struct Feeds(Arc<Mutex<Vec<Weak<Feed>>>>);

impl Feeds {
    /// Subscribes to every event that occurs after this returns. Slightly older events may arrive too.
    pub async fn subscribe(&self, engine: &mut Engine) -> Result<Subscription> {
        let mut feeds = self.0.lock().await;
        feeds.retain(|feed| feed.strong_count() > 0);
        for feed in feeds.iter().filter_map(Weak::upgrade).filter(|feed| feed.user == *engine.caller()) {
            if let Some(sender) = feed.sender.upgrade() {
                return Ok(Subscription { events: sender.subscribe(), _feed: feed });
            }
        }

        let local = engine.node.events(EventsRequest::default()).await?.into_inner();
        let (sender, events) = broadcast::channel(BACKLOG);
        let feed = Arc::new(Feed {
            user: engine.caller().clone(),
            sender: sender.downgrade(),
            task: tokio::spawn(run(engine.clone(), local, clock::now(), sender)).abort_handle(),
        });

        feeds.push(Arc::downgrade(&feed));
        Ok(Subscription { events, _feed: feed })
    }
}

async fn run(
    engine: Engine,
    mut local: Streaming<Event>,
    since: Timestamp,
    sender: broadcast::Sender<Arc<EncodedEvent>>,
) {
    let publish = |event: Event| drop(EncodedEvent::new(event).map(|event| sender.send(Arc::new(event))));
    let read_local = async {
        while let Ok(Some(event)) = local.message().await {
            publish(event);
        }
    };
    tokio::select! {
        () = read_local => {}
        () = read_swarm(engine, EventsRequest { since: Some(since.0), ..EventsRequest::default() }, publish) => {}
    }
}

/// Passes the swarm events in the requested period to `handle`, while this node is a manager of a swarm.
pub async fn read_swarm(mut engine: Engine, request: EventsRequest, mut handle: impl FnMut(Event)) {
    let (sender, mut items) = mpsc::channel(1);
    let follow = follow_managers(engine.control.clone(), Filters::default(), request, sender);
    let receive = async {
        // A standalone node also has a manager, for Compose projects, whose services are not Docker's.
        let mut is_swarm = false;
        while let Some(item) = items.recv().await {
            let StreamItem::Event(event) = item else {
                is_swarm = false;
                continue;
            };
            if !is_swarm {
                let cluster = engine.control.cluster().await;
                is_swarm = !cluster.is_ok_and(|it| it.cluster.and_then(|it| it.identity).is_none());
            }
            if is_swarm {
                handle(event);
            }
        }
    };
    tokio::join!(follow, receive);
}
