//! `orca swarm import inspect`.

use api::control::ListImportsRequest;

use super::status;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::output::format;

/// Prints what an import would add to the cluster, and any conflict that would make it fail.
pub async fn inspect(client: &mut Client, id: &str) -> Result<()> {
    let imports = client.control.list_imports(ListImportsRequest { id: id.to_owned() }).await?.into_inner().imports;
    let import = imports.iter().find(|import| import.id == id);
    let import = import.ok_or_else(|| Error::NotFound { kind: "import", name: id.to_owned() })?;
    let mut text = format!("Import {id} ({})\n", status(import));
    if !import.address.is_empty() {
        text += &format!("Requested by a node that reports the address {}\n\n{}", import.address, import.description);
    }
    if !import.conflict.is_empty() {
        text += &format!("\nThe import will fail unless this conflict is resolved first: {}\n", import.conflict);
    }
    format::write(&text)
}
