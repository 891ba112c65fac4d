//! `orca swarm import ls`.

use api::control::ListImportsRequest;
use model::Timestamp;

use super::status;
use crate::client::Client;
use crate::error::Result;
use crate::output::format;
use crate::output::table::Table;

/// Prints the imports that are pending, or approved and not yet used.
pub async fn list(client: &mut Client, quiet: bool) -> Result<()> {
    let imports = client.control.list_imports(ListImportsRequest::default()).await?.into_inner().imports;
    if quiet {
        return format::write(&imports.iter().map(|import| format!("{}\n", import.id)).collect::<String>());
    }
    let mut table = Table::new(&["ID", "ADDRESS", "STATUS", "EXPIRES"]);
    for import in &imports {
        let expires = Timestamp(import.expires_at - import.expires_at % 1_000_000_000).to_rfc3339();
        table.row([import.id.clone(), import.address.clone(), status(import).to_owned(), expires]);
    }
    format::write(&table.render())
}
