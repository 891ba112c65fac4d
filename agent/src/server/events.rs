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
use crate::events::LoggedEvent;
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
    let since = since.map(Timestamp);
    let until = until.map(Timestamp);
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Status::invalid_argument("the --since time cannot be after the --until time"));
    }

    // As in Docker, `until` alone starts at the oldest event.
    let (past, live) = service.node().events.follow(since.or(until.map(|_| Timestamp(0))));
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let service = service.clone();
    let is_wanted =
        move |event: &LoggedEvent| filters.matches(event) && service.visible().has_owner(event.owner.as_ref());
    tokio::spawn(async move {
        if let Err(status) = serve(past, live, until, is_wanted, &sender).await {
            // The client may have disconnected.
            let _ = sender.send(Err(status)).await;
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// Sends the `past` and `live` events up to `until`, however long the client takes to read them.
async fn serve(
    past: Vec<Arc<LoggedEvent>>,
    mut live: broadcast::Receiver<Arc<LoggedEvent>>,
    until: Option<Timestamp>,
    is_wanted: impl Fn(&LoggedEvent) -> bool,
    sender: &mpsc::Sender<Result<wire::Event, Status>>,
) -> Result<(), Status> {
    let is_late = |event: &NodeEvent| until.is_some_and(|until| event.at > until);
    for event in past.iter().filter(|event| !is_late(event) && is_wanted(event)) {
        if sender.send(Ok(message(event))).await.is_err() {
            return Ok(());
        }
    }

    loop {
        let time_left = until.map_or(Duration::MAX, |until| until.since(clock::wall()));
        let event = tokio::select! {
            // Events that are already waiting may predate `until`.
            biased;
            () = sender.closed() => return Ok(()),
            event = live.recv() => event,
            () = tokio::time::sleep(time_left) => return Ok(()),
        };

        match event {
            Ok(event) if is_late(&event) => return Ok(()),
            Ok(event) if is_wanted(&event) => {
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

#[cfg(test)]
mod tests {
    use model::event::EventType;

    use super::*;
    use crate::events::Events;

    #[tokio::test]
    async fn client_gets_every_event_before_until_even_after_that_time() {
        let events = Events::default();
        let record = || (0..100).for_each(|_| events.record(EventType::Volume, "create", "data", &[]));
        record();
        let (past, live) = events.follow(Some(Timestamp(0)));
        record();

        let until = Some(clock::wall());
        let (sender, mut receiver) = mpsc::channel(1);
        tokio::spawn(async move { serve(past, live, until, |_: &LoggedEvent| true, &sender).await });
        let mut count = 0;
        while receiver.recv().await.is_some() {
            count += 1;
        }
        assert_eq!(count, 200);
    }
}
