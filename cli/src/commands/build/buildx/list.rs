//! `orca buildx ls`.

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;
use crate::output::table::Table;

/// Lists the default builder, which is inactive if the daemon is unreachable.
pub async fn list(host: &DaemonTarget) -> Result<()> {
    let platform = oci::manifest::Platform::host();
    let status = if Client::connect(host).await.is_ok() { "running" } else { "inactive" };
    let mut table = Table::new(&["NAME/NODE", "DRIVER/ENDPOINT", "STATUS", "PLATFORMS"]);
    table.row(["default*".to_owned(), "orca".to_owned(), String::new(), String::new()]);
    table.row([" \\_ default".to_owned(), host.address.clone(), status.to_owned(), platform.to_string()]);
    format::write(&table.render())
}
