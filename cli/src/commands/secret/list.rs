//! The `orca secret ls` and `orca config ls` commands.

use client::secrets::{FILTER_KEYS, Kind, SecretOrConfig, list_all};
use docker_types::filters::Filters;
use model::Timestamp;
use serde_json::{Value as Json, json};
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing, natural_key};
use crate::output::human;

/// Arguments of `orca secret ls` and `orca config ls`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// List only matching objects: id=, label=, name=, names=
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
}

const HEADERS: &[(&str, &str)] = &[("ID", "ID"), ("CreatedAt", "CREATED"), ("UpdatedAt", "UPDATED")];

const SECRETS: Listing<'_> = Listing {
    kind: "*formatter.secretContext",
    columns: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    headers: HEADERS,
};

const CONFIGS: Listing<'_> = Listing {
    kind: "*formatter.configContext",
    columns: "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    headers: HEADERS,
};

/// Lists secrets or configs, sorted by name.
pub async fn list(host: &DaemonTarget, kind: Kind, args: Args) -> Result<()> {
    let filters = Filters::parse(&args.filter, FILTER_KEYS)?;
    let format = listing_format(args.format, args.quiet, |config| match kind {
        Kind::Secret => &config.secret_format,
        Kind::Config => &config.config_format,
    })?;
    let mut client = Client::connect(host).await?;

    let now = crate::clock::now();
    let mut found = list_all(&mut client, kind).await?;
    found.retain(|content| content.matches(&filters));
    found.sort_by(|a, b| natural_key(&a.name).cmp(&natural_key(&b.name)));
    let rows: Vec<Value> =
        found.iter().map(|content| Value::row(&row(kind, content, now), content.labels.clone())).collect();
    let listing = match kind {
        Kind::Secret => SECRETS,
        Kind::Config => CONFIGS,
    };
    listing.print(&format.with_quiet(args.quiet, "{{.ID}}"), &rows)
}

fn row(kind: Kind, content: &SecretOrConfig, now: Timestamp) -> Json {
    let mut row = json!({
        "CreatedAt": human::ago(content.meta.created_at, now),
        "ID": content.id,
        "Labels": format::labels(&content.labels),
        "Name": content.name,
        "UpdatedAt": human::ago(content.meta.updated_at, now),
    });

    if kind == Kind::Secret {
        // Leave `Driver` empty. In Docker it names a secrets plugin, but Orca always stores secrets on the managers.
        row["Driver"] = "".into();
        row.sort_all_objects();
    }
    row
}
