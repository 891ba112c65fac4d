//! `orca swarm import approve`.

use api::control::SetImportApprovalRequest;

use super::inspect::inspect;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::output::{format, terminal};

/// Shows an import and approves it for one use. Asks for confirmation unless `yes` is set.
pub async fn approve(client: &mut Client, id: String, yes: bool) -> Result<()> {
    inspect(client, &id).await?;
    if !yes && !terminal::stdin_is_terminal() {
        let reason = "the import was not approved: there is no terminal to ask for confirmation; pass --yes to approve";
        return Err(Error::Declined(reason.into()));
    }
    if !yes && !terminal::confirm("\nApprove this import?")? {
        return Err(Error::Declined("the import was not approved".into()));
    }
    client.control.set_import_approval(SetImportApprovalRequest { id, approved: true }).await?;
    format::write("Approved for one use within 24 hours. Run `orca swarm join --import` on the node again.\n")
}
