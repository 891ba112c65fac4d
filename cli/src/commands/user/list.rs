//! `orca user ls`.

use api::control::ListUsersRequest;
use api::types::ApiUser;
use model::Timestamp;
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};

/// Arguments of `orca user ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Only display names
    #[arg(short, long)]
    quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.userContext",
    columns: "{{.Name}}\t{{.Role}}\t{{.Stacks}}\t{{.Reads}}\t{{.Status}}\t{{.Expires}}\t{{.Overlap}}",
    headers: &[],
};

/// Prints the users that have not been revoked, by name.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let users = client.control.list_users(ListUsersRequest { name: None }).await?.into_inner().users;
    if args.quiet {
        return users.iter().try_for_each(|user| format::write(&format!("{}\n", user.name)));
    }
    LISTING.print(&args.format, &users.iter().map(row).collect::<Vec<_>>())
}

fn row(user: &ApiUser) -> Value {
    let whole_seconds = |nanos: i64| Timestamp(nanos - nanos % 1_000_000_000).to_rfc3339_trimmed();
    let now = clock::now().0;
    let overlap_until = user.previous.iter().map(|it| it.expires_at).max().filter(|at| now < *at);
    let row = json!({
        "Name": user.name,
        "Role": user.role,
        "Stacks": user.stacks.join(","),
        "Reads": if user.read_all || user.stacks.is_empty() { "all" } else { "stacks" },
        "Status": if now < user.expires_at || overlap_until.is_some() { "active" } else { "expired" },
        "Created": whole_seconds(user.created_at),
        "CreatedBy": user.created_by,
        "Expires": whole_seconds(user.expires_at),
        "Overlap": overlap_until.map(whole_seconds).unwrap_or_default(),
    });
    Value::row(&row, Default::default())
}
