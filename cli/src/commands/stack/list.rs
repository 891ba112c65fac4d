//! `orca stack ls`.

use std::collections::BTreeMap;

use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget, services};
use crate::error::Result;
use crate::output::format::{self, Format, Listing};

/// Arguments of `orca stack ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

const LISTING: Listing<'_> =
    Listing { kind: "*formatter.stackContext", columns: "{{.Name}}\t{{.Services}}", headers: &[] };

pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut stacks: BTreeMap<String, usize> = BTreeMap::new();
    for service in services::list_all(&mut client, None).await? {
        // Skip Compose projects that were started with `orca up`, because they are not stacks.
        if let Some(member) = service.spec.stack.as_ref().filter(|_| service.spec.is_swarm()) {
            *stacks.entry(member.stack.clone()).or_default() += 1;
        }
    }

    let mut stacks = Vec::from_iter(stacks);
    stacks.sort_by(|(a, _), (b, _)| format::natural_key(a).cmp(&format::natural_key(b)));

    let row = |(name, count): &(String, usize)| {
        let row = json!({ "Name": name, "Services": count.to_string() });
        Value::row(&row, Default::default())
    };
    LISTING.print(&args.format, &stacks.iter().map(row).collect::<Vec<_>>())
}
