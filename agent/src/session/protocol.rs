//! The steps of a session that do not depend on the node's containers. The load generator in `benches` uses them too.

use std::time::Duration;

use api::dispatcher::agent_message::Message as ToManager;
use api::dispatcher::manager_message::Message as FromManager;
use api::dispatcher::{AgentMessage, Heartbeat, Hello, ManagerMessage, SessionAccepted};
use api::held_task::HeldTask;
use api::version::{SESSION, Versions};
use model::{NodeDescription, NodeId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::backoff::Backoff;
use crate::{Error, Result, clock};

/// Number of outgoing messages that can be queued for the manager.
pub const QUEUE_CAPACITY: usize = 16;
/// Timeout for the manager's response to the agent's hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the first message of a session. `table_digests` lists the tables that the manager need not send again.
pub fn hello(
    node: NodeId,
    description: NodeDescription,
    table_digests: Vec<u8>,
    is_clone: bool,
    tasks: Vec<HeldTask>,
) -> ToManager {
    ToManager::Hello(Hello {
        protocol: SESSION.lowest,
        highest_protocol: SESSION.highest,
        is_prerelease: false,
        feature_level: api::feature_level::LEVEL,
        node: node.to_string(),
        description: Some(super::outgoing::description(description)),
        is_clone,
        table_digests,
        accepts_compressed_tables: true,
        tasks: tasks.into_iter().map(Into::into).collect(),
    })
}

/// Requests a session, and returns the manager's messages.
///
/// # Errors
/// Returns the manager's refusal. If that has a reconnect window, `attempts` adopts it.
pub async fn open(
    channel: Channel,
    messages: mpsc::Receiver<AgentMessage>,
    attempts: &mut Backoff,
) -> tonic::Result<tonic::Streaming<ManagerMessage>> {
    let mut request = tonic::Request::new(ReceiverStream::new(messages));
    api::reconnect::set_window(request.metadata_mut(), attempts.window);
    let response = api::client::dispatcher_client(channel).session(request).await;
    response
        .map(tonic::Response::into_inner)
        .inspect_err(|refusal| attempts.refused(api::reconnect::window(refusal.metadata()), crate::random::jitter()))
}

/// Waits for the manager to accept the session, and returns the interval between heartbeats.
///
/// # Errors
/// Returns [`Error::Session`] if the manager rejects the session, is incompatible or does not respond.
pub async fn await_handshake(incoming: &mut tonic::Streaming<ManagerMessage>) -> Result<Duration> {
    let message = tokio::time::timeout(HANDSHAKE_TIMEOUT, incoming.message()).await;
    let message = message.map_err(|_| Error::Session("the manager did not respond within 10 s".into()))?;
    match message.map_err(session_error)? {
        Some(ManagerMessage {
            message: Some(FromManager::SessionAccepted(SessionAccepted { protocol, heartbeat_period, .. })),
        }) => {
            let agreed = SESSION.negotiate("this agent", ("the manager", Versions::advertised(protocol, 0)));
            agreed.map_err(|error| Error::Session(error.to_string()))?;
            Ok(Duration::from_nanos(heartbeat_period).max(Duration::from_millis(10)))
        }
        _ => Err(Error::Session("the manager's first message was not a handshake response".into())),
    }
}

/// Sends a heartbeat every `period`.
///
/// # Errors
/// Returns [`Error::Session`] when the stream closes.
pub async fn send_heartbeats(outgoing: &mpsc::Sender<AgentMessage>, period: Duration) -> Result<()> {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let at = u64::try_from(clock::now().monotonic.as_nanos()).unwrap_or(u64::MAX);
        send(outgoing, ToManager::Heartbeat(Heartbeat { at })).await?;
    }
}

/// Queues a message for the manager, waiting while the queue is full.
///
/// # Errors
/// Returns [`Error::Session`] if the stream is closed.
pub async fn send(outgoing: &mpsc::Sender<AgentMessage>, message: ToManager) -> Result<()> {
    let sent = outgoing.send(AgentMessage { message: Some(message) }).await;
    sent.map_err(|_| Error::Session("the stream is closed".into()))
}

pub(super) fn session_error(status: tonic::Status) -> Error {
    Error::Session(status.message().to_owned())
}
