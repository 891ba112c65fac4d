//! Reads the audit log that a node keeps of its local changes and denied requests.

use api::client::Connection;
use api::daemon::ListAuditEventsRequest;
use api::types::AuditEvent;
use model::Timestamp;
use tonic::Status;

/// The memory that one node's events may take, in bytes. Only a compromised node sends that much.
const NODE_BYTES_MAX: usize = 64 << 20;

/// Reads the log of the node that `client` addresses. The events are not sorted.
///
/// # Errors
/// Fails if the caller is not an admin, or if the log is oversized or contains control characters.
pub async fn read(client: &mut Connection, since: Timestamp) -> Result<Vec<AuditEvent>, Status> {
    let mut stream = client.daemon.list_audit_events(ListAuditEventsRequest { since: since.0 }).await?.into_inner();
    let mut events = Vec::new();
    let mut bytes = 0;
    while let Some(event) = stream.message().await? {
        let attributes = event.attributes.iter().flat_map(|(key, value)| [key, value]);
        let texts = [&event.actor, &event.kind, &event.action, &event.id, &event.name].into_iter().chain(attributes);
        for text in texts {
            bytes += size_of::<String>() + text.len();
            // A line break would let a node forge the rows of another node.
            if bytes > NODE_BYTES_MAX || text.contains(char::is_control) {
                return Err(Status::data_loss("the node sent an oversized or malformed audit log"));
            }
        }
        events.push(event);
    }
    Ok(events)
}
