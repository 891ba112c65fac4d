//! The `Events` RPC, which streams past and live events.

use std::sync::Arc;
use std::time::Duration;

use api::node as wire;
use model::Timestamp;
use model::event::{Filters, NodeEvent};
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{NodeService, ResponseStream};
use crate::{Error, clock};

/// Number of messages buffered for a slow client. A client that falls further behind than this buffer and the event
/// log's own backlog gets an error about missed events.
const CHANNEL_CAPACITY: usize = 64;

pub async fn events(
    service: &NodeService,
    request: wire::EventsRequest,
) -> Result<ResponseStream<wire::Event>, Status> {
    let wire::EventsRequest { since, until, filters } = request;
    let filters = Filters::new(filters.into_iter().map(|(key, values)| (key, values.values)).collect());
    let filters = filters.map_err(Error::from)?;
    let (past, live) = service.node().events.follow(since.map(Timestamp));
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    tokio::spawn(async move {
        let until = until.map(Timestamp);
        let served = serve(past, live, until, &filters, &sender);
        let ended = match until {
            Some(until) => tokio::time::timeout(time_until(until), served).await.unwrap_or(Ok(())),
            None => served.await,
        };
        if let Err(status) = ended {
            // The client may have disconnected.
            let _ = sender.send(Err(status)).await;
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// Returns the time left until `until`, but at least 200 ms so that past events can still be sent.
fn time_until(until: Timestamp) -> Duration {
    until.since(clock::wall()).max(Duration::from_millis(200))
}

async fn serve(
    past: Vec<Arc<NodeEvent>>,
    mut live: broadcast::Receiver<Arc<NodeEvent>>,
    until: Option<Timestamp>,
    filters: &Filters,
    sender: &mpsc::Sender<Result<wire::Event, Status>>,
) -> Result<(), Status> {
    let wanted = |event: &NodeEvent| until.is_none_or(|until| event.at <= until) && filters.matches(event);
    for event in past.iter().filter(|event| wanted(event)) {
        if sender.send(Ok(message(event))).await.is_err() {
            return Ok(());
        }
    }
    if until.is_some_and(|until| until <= clock::wall()) {
        return Ok(());
    }
    loop {
        let event = tokio::select! {
            event = live.recv() => event,
            () = sender.closed() => return Ok(()),
        };
        match event {
            Ok(event) if wanted(&event) => {
                if sender.send(Ok(message(&event))).await.is_err() {
                    return Ok(());
                }
            }
            Ok(_) => {}
            Err(broadcast::error::RecvError::Lagged(missed)) => {
                let text =
                    format!("the client is reading too slowly and missed {missed} events; use --since to fetch them");
                return Err(Status::data_loss(text));
            }
            Err(broadcast::error::RecvError::Closed) => return Ok(()),
        }
    }
}

fn message(event: &NodeEvent) -> wire::Event {
    let NodeEvent { at, kind, action, id, attributes } = event;
    wire::Event {
        at: at.0,
        r#type: kind.as_str().into(),
        action: action.clone(),
        id: id.clone(),
        attributes: attributes.clone().into_iter().collect(),
    }
}
