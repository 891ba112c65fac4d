//! `orca swarm import rm`.

use api::control::SetImportApprovalRequest;

use crate::client::Client;
use crate::error::Result;
use crate::output::format;

/// Discards an import request, revokes its approval, and prints its ID.
pub async fn remove(client: &mut Client, id: String) -> Result<()> {
    client.control.set_import_approval(SetImportApprovalRequest { id: id.clone(), approved: false }).await?;
    format::write(&format!("{id}\n"))
}
