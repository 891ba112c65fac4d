//! Merges the events of all cluster nodes and the managers' events about cluster objects into one stream.

use std::collections::BTreeSet;
use std::time::Duration;

use agent::events::filter::Filters;
use agent::events::{Happening, Kind};
use api::control::{GetClusterRequest, ReadJournalRequest};
use api::node::{Event, EventsRequest};
use api::swarm::GetSwarmRequest;
use api::types::Note;
use model::Timestamp;
use tokio::sync::mpsc;

use crate::client::Client;
use crate::clock;
use crate::error::{Error, Result};

/// The number of events that can be queued for printing.
const AHEAD: usize = 64;
/// The interval for discovering new nodes and reconnecting broken streams.
const LOOK: Duration = Duration::from_secs(1);
/// The event attribute that holds the node name.
const NODE: &str = "node";

/// An item of the merged event stream.
pub enum Item {
    /// An event from a node or from the managers.
    Event(Event),
    /// A gap in the events of the named source (a node or the managers), and the error that caused it.
    Missing(String, Error),
}

/// A node that events are read from.
#[derive(Clone)]
struct Source {
    name: String,
    client: Client,
}

/// Streams the events of all nodes, or of those selected by the `node` filter. Returns `None` if this node is not a
/// cluster manager.
pub async fn follow(client: &Client, mut request: EventsRequest) -> Result<Option<mpsc::Receiver<Item>>> {
    let wanted = request.filters.get(NODE).map(|nodes| nodes.values.clone());
    let mut known = BTreeSet::new();
    let Some(first) = sources(client, wanted.as_deref(), &mut known).await else { return Ok(None) };
    if let (true, Some(wanted)) = (first.is_empty(), &wanted) {
        return Err(Error::NotFound { kind: "node", name: wanted.join(", ") });
    }
    let filters = request.filters.clone().into_iter().map(|(key, values)| (key, values.values));
    let filters = Filters::new(filters.collect()).map_err(|error| Error::NotConverged(error.to_string()))?;
    request.filters.remove(NODE);
    let (sender, items) = mpsc::channel(AHEAD);
    tokio::spawn(of_managers(client.clone(), filters, request.clone(), sender.clone()));
    let client = client.clone();
    tokio::spawn(async move {
        let mut new = first;
        loop {
            for source in new {
                tokio::spawn(source.follow(request.clone(), sender.clone()));
            }
            let is_over = || request.until.is_some_and(|until| until <= clock::now().0);
            if is_over() {
                return;
            }
            tokio::time::sleep(LOOK).await;
            if is_over() || sender.is_closed() {
                return;
            }
            new = sources(&client, wanted.as_deref(), &mut known).await.unwrap_or_default();
        }
    });
    Ok(Some(items))
}

/// Forwards the managers' events until the receiver is dropped or `until` is reached. Resumes after an interruption
/// without losing events.
async fn of_managers(client: Client, filters: Filters, request: EventsRequest, sender: mpsc::Sender<Item>) {
    let since = Some(request.since.unwrap_or_else(|| clock::now().0));
    let is_past = request.until.is_some_and(|until| until <= clock::now().0);
    let mut after = 0;
    let mut is_told = false;
    let read = async {
        loop {
            let mut client = client.clone();
            let asked = ReadJournalRequest { since, after, follow: !is_past };
            let result = async {
                let mut notes = client.control.read_journal(asked).await?.into_inner();
                while let Some(note) = notes.message().await? {
                    (after, is_told) = (note.version, false);
                    let is_late = request.until.is_some_and(|until| note.at > until);
                    let Some(event) = event(note, &filters).filter(|_| !is_late) else { continue };
                    if sender.send(Item::Event(event)).await.is_err() {
                        return Ok(());
                    }
                }
                Ok::<_, Error>(())
            };
            if let Err(error) = result.await
                && !std::mem::replace(&mut is_told, true)
            {
                let _ = sender.send(Item::Missing("the managers".into(), error)).await;
            }
            if is_past || sender.is_closed() {
                return;
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    let left = request.until.filter(|_| !is_past).map(|until| Timestamp(until).since(clock::now()));
    // Events after `until` are not wanted, so the timeout is not an error.
    let _ = tokio::time::timeout(left.unwrap_or(Duration::MAX / 4), read).await;
}

/// Converts an audit log entry to an event if it matches the filters. Only swarm-scoped kinds are converted, because
/// the nodes report network events.
fn event(note: Note, filters: &Filters) -> Option<Event> {
    let kind = Kind::of_word(&note.kind).filter(|kind| kind.scope() == "swarm")?;
    let mut attributes = note.attributes;
    attributes.insert("name".into(), note.name);
    if !note.by.is_empty() {
        attributes.insert("by".into(), note.by);
    }
    let event = Happening { at: Timestamp(note.at), kind, action: note.action, id: note.id, attributes };
    let fits = filters.fit(&event);
    let Happening { at, kind, action, id, attributes } = event;
    let attributes = attributes.into_iter().collect();
    fits.then(|| Event { at: at.0, r#type: kind.word().into(), action, id, attributes })
}

/// Returns the selected nodes that are not in `known` yet, and adds them to it. Returns `None` if no cluster can be
/// queried.
async fn sources(client: &Client, wanted: Option<&[String]>, known: &mut BTreeSet<String>) -> Option<Vec<Source>> {
    let mut asked = client.clone();
    let reply = asked.control.get_cluster(GetClusterRequest {}).await.ok()?.into_inner();
    reply.cluster.and_then(|cluster| cluster.identity)?;
    let own = asked.swarm.get_swarm(GetSwarmRequest {}).await.ok()?.into_inner().node;
    let mut sources = Vec::new();
    for node in reply.nodes {
        let name = node.description.map(|description| description.hostname).unwrap_or_default();
        let is_wanted = wanted.is_none_or(|wanted| wanted.iter().any(|wanted| *wanted == name || node.id == *wanted));
        if is_wanted && known.insert(node.id.clone()) {
            let client = if node.id == own { client.clone() } else { client.at(&node.id).ok()? };
            sources.push(Source { name, client });
        }
    }
    Some(sources)
}

impl Source {
    /// Forwards the node's events until the receiver is dropped. Reconnects to an unreachable node, and then also
    /// requests the events that were missed.
    async fn follow(mut self, mut request: EventsRequest, sender: mpsc::Sender<Item>) {
        let begin = clock::now().0;
        let mut is_told = false;
        loop {
            let ended = self.read(&mut request, &sender, &mut is_told).await;
            let is_over = request.until.is_some_and(|until| until <= clock::now().0);
            let Err(error) = ended else { return };
            if !std::mem::replace(&mut is_told, true) {
                let told = sender.send(Item::Missing(format!("node {}", self.name), error)).await;
                if told.is_err() {
                    return;
                }
            }
            if is_over || sender.is_closed() {
                return;
            }
            request.since.get_or_insert(begin);
            tokio::time::sleep(LOOK).await;
        }
    }

    async fn read(
        &mut self,
        request: &mut EventsRequest,
        sender: &mpsc::Sender<Item>,
        is_told: &mut bool,
    ) -> Result<()> {
        let mut events = self.client.node.events(request.clone()).await?.into_inner();
        *is_told = false;
        while let Some(mut event) = events.message().await? {
            request.since = Some(event.at.saturating_add(1));
            event.attributes.insert(NODE.to_owned(), self.name.clone());
            if sender.send(Item::Event(event)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }
}
