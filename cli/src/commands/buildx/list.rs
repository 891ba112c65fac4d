//! `orca buildx ls`.

use clap::Args;
use serde_json::json;
use template::Value;

use super::builders;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::table::Table;

/// Arguments of `orca buildx ls`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Output format: table, json or a Go template
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

/// Lists the builders, which are inactive if the daemon is unreachable.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let (status, platform) = match Client::connect(host).await {
        Ok(client) => ("running", client.platform().await?.to_string()),
        Err(_) => ("inactive", oci::manifest::Platform::host().to_string()),
    };
    let current = builders::current(host);

    let mut table = Table::new(&["NAME/NODE", "DRIVER/ENDPOINT", "STATUS", "PLATFORMS"]);
    let mut rows = Vec::new();
    for name in builders::names(host) {
        let mark = if name == current { "*" } else { "" };
        table.row([format!("{name}{mark}"), "docker".to_owned(), String::new(), String::new()]);
        table.row([format!(" \\_ {name}"), host.address.clone(), status.to_owned(), platform.clone()]);
        rows.push(Value::from(&json!({
            "Name": name,
            "Current": name == current,
            "Driver": "docker",
            "DriverEndpoint": "docker",
            "Status": status,
            "Platforms": platform,
            "Nodes": [{"Name": name, "Endpoint": host.address, "Status": status, "Platforms": [platform]}],
        })));
    }

    match &args.format {
        Format::Table => format::write(&table.render()),
        other => Listing { kind: "*commands.lsContext", ..Listing::default() }.print(other, &rows),
    }
}
