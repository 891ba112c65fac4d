//! `/api/live`: the WebSocket that carries all views of one browser tab.
//!
//! The browser sends [`Command`]s. The server sends `{"id", "data"}` or `{"id", "error"}` whenever a view changes, and
//! `{}` as a heartbeat, because scripts cannot see WebSocket pings.

use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use futures::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_stream::StreamMap;

use crate::app::App;
use crate::error::{ApiError, Result};
use crate::feed::Feed;
use crate::json::decode;
use crate::query::Query;
use crate::socket::{Message, Socket, Upgrade};

/// The maximum number of views per connection.
pub const SUBSCRIPTIONS_MAX: usize = 128;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Command {
    /// The query is parsed separately, so that an invalid one fails only its own subscription.
    Subscribe {
        id: u32,
        query: Value,
    },
    Unsubscribe {
        id: u32,
    },
}

/// Handles `GET /api/live`.
pub async fn connect(State(app): State<App>, upgrade: Upgrade) -> Response {
    upgrade.accept(move |socket| serve(app, socket))
}

async fn serve(app: App, mut socket: Socket) -> Result<()> {
    let mut feeds = StreamMap::<u32, Feed>::new();
    loop {
        let response = tokio::select! {
            message = socket.recv() => {
                let Some(message) = message else { return Ok(()) };
                execute(&app, &mut feeds, decode(&message.into_data())?)
            }
            Some((id, view)) = feeds.next() => Some(update(id, view)),
            () = tokio::time::sleep(HEARTBEAT_INTERVAL) => Some(Message::text("{}")),
        };
        if let Some(response) = response {
            socket.send(response).await?;
        }
    }
}

/// Executes a command. Returns a message for the browser if it fails.
fn execute(app: &App, feeds: &mut StreamMap<u32, Feed>, command: Command) -> Option<Message> {
    let reject = |id, reason: String| Some(update(id, Err(ApiError::bad_request(reason))));
    match command {
        Command::Unsubscribe { id } => feeds.remove(&id),
        Command::Subscribe { id, .. } if feeds.len() >= SUBSCRIPTIONS_MAX => {
            return reject(id, format!("a page can show at most {SUBSCRIPTIONS_MAX} views"));
        }
        Command::Subscribe { id, query } => match Query::deserialize(query) {
            Ok(query) => feeds.insert(id, query.open(app)),
            Err(error) => return reject(id, format!("invalid query: {error}")),
        },
    };
    None
}

fn update(id: u32, view: Result<String>) -> Message {
    Message::text(match view {
        Ok(data) => format!(r#"{{"id":{id},"data":{data}}}"#),
        Err(ApiError { status, message }) => {
            json!({ "id": id, "error": { "status": status.as_u16(), "message": message } }).to_string()
        }
    })
}
