//! `orca buildx du`.

use api::image::BuildCacheEntry;
use build_client::CacheFilter;
use clap::Args;
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::commands::build::cache::{entries, from_unix_seconds, kind, render, resolve_filters};
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::human;

/// Arguments of `orca buildx du`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// Provide filter values: until=TIME, id=ID, description=TEXT or type[!]=TYPE
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Output format: table, pretty, json or a Go template
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Show the details of each cache record
    #[arg(long)]
    verbose: bool,
}

/// Prints the disk usage of the build cache.
pub async fn usage(host: &DaemonTarget, args: UsageArgs) -> Result<()> {
    let filters = CacheFilter::parse_all(&resolve_filters(&args.filter)?)?;
    let mut client = Client::connect(host).await?;
    let mut entries = entries(&mut client).await?;
    entries.retain(|entry| filters.iter().all(|filter| filter.matches(entry)));

    let is_pretty = matches!(&args.format, Format::Template(text) if text == "pretty");
    if args.format != Format::Table && !is_pretty {
        let rows: Vec<Value> = entries.iter().map(row).collect();
        return Listing { kind: "*commands.diskusageContext", ..Listing::default() }.print(&args.format, &rows);
    }

    let total: u64 = entries.iter().map(|entry| entry.size).sum();
    let mut text = render(&entries, args.verbose || is_pretty);
    text.push_str(&format!("Reclaimable:\t{0}\nTotal:\t\t{0}\n", human::total_size(total)));
    format::write(&text)
}

fn row(entry: &BuildCacheEntry) -> Value {
    Value::from(&json!({
        "CreatedAt": from_unix_seconds(entry.created_at).to_rfc3339(),
        "Description": entry.description,
        "ID": entry.id,
        "LastUsedAt": human::ago(from_unix_seconds(entry.used_at), clock::now()),
        "Mutable": entry.mount,
        "Reclaimable": true,
        "Shared": false,
        "Size": human::size(entry.size),
        "Type": kind(entry),
    }))
}
