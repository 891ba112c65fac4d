//! The `orca history` command.

use api::image::{HistoryRequest, HistoryStep};
use clap::Args;
use model::Timestamp;
use serde_json::{Value as Json, json};
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::human;

/// The maximum number of characters in the CREATED BY column, unless `--no-trunc` is given.
const CREATED_BY_MAX: usize = 45;

/// The start of the year 2000. Creation times up to this one are treated as placeholders, not as real build times.
const EARLIEST_REAL_TIME: Timestamp = Timestamp(946_684_800 * 1_000_000_000);

/// Arguments of `orca history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Print only image IDs
    #[arg(short, long)]
    quiet: bool,
    /// Show values in full
    #[arg(long)]
    no_trunc: bool,
    /// Show sizes with units and dates as ages (--human=false for bytes and timestamps)
    #[arg(short = 'H', long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    human: bool,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Require the image to match this platform
    #[arg(long)]
    platform: Option<String>,
    /// Image name or ID
    image: String,
}

const LISTING: Listing<'_> = Listing {
    kind: "*image.historyContext",
    columns: "{{.ID}}\t{{.CreatedSince}}\t{{.CreatedBy}}\t{{.Size}}\t{{.Comment}}",
    headers: &[("ID", "IMAGE"), ("CreatedSince", "CREATED")],
};

/// Shows the history of an image, newest step first.
pub async fn history(host: &DaemonTarget, args: HistoryArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let request = HistoryRequest { image: args.image.clone(), platform: args.platform.clone() };
    let steps = client.images.history(request).await?.into_inner().steps;
    let now = clock::now();
    let rows: Vec<Value> = steps.iter().map(|step| Value::from(&args.describe(step, now))).collect();
    let dated = LISTING.columns.replace("Since", "At");
    Listing { columns: if args.human { LISTING.columns } else { &dated }, ..LISTING }
        .print(&args.format.with_quiet(args.quiet, "{{.ID}}"), &rows)
}

impl HistoryArgs {
    fn id(&self, step: &HistoryStep) -> String {
        match &step.id {
            None => "<missing>".into(),
            Some(id) => human::display_id(id, self.no_trunc),
        }
    }

    fn created_by(&self, step: &HistoryStep) -> String {
        let text = step.created_by.replace('\t', " ");
        if self.no_trunc || text.chars().count() <= CREATED_BY_MAX {
            return text;
        }
        text.chars().take(CREATED_BY_MAX - 1).chain(['…']).collect()
    }

    fn describe(&self, step: &HistoryStep, now: Timestamp) -> Json {
        let created = Timestamp(step.created_at - step.created_at % 1_000_000_000);
        let since = match self.human {
            false => created.to_rfc3339_trimmed(),
            // Reproducible builds give every step the same fixed timestamp.
            true if created <= EARLIEST_REAL_TIME => "N/A".into(),
            true => human::ago(created, now),
        };

        json!({
            "Comment": step.comment,
            "CreatedAt": created.to_rfc3339_trimmed(),
            "CreatedBy": self.created_by(step),
            "CreatedSince": since,
            "ID": self.id(step),
            "Size": if self.human { human::size(step.size) } else { step.size.to_string() },
        })
    }
}
