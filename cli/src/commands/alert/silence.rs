//! `orca alert silence create|ls|rm`.

use std::time::Duration;

use docker_types::convert::human;
use model::{AlertChange, AlertFilter, AlertKind, AlertSilence};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget, services};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::options;

/// Hold back alerts for a limited time
#[derive(Debug, clap::Subcommand)]
pub enum SilenceCommand {
    /// Silence the alerts that match all given options, or all alerts
    Create(CreateArgs),
    /// List silences
    #[command(alias = "list")]
    Ls {
        /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
        #[arg(long, default_value = "table", value_parser = format::parse)]
        format: Format,
    },
    /// End a silence
    #[command(alias = "remove")]
    Rm {
        /// ID of the silence
        id: u64,
    },
}

/// Arguments of `orca alert silence create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Reason for the silence
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    /// How long the silence lasts, such as 2h or 7d
    #[arg(long = "for", value_parser = model::duration::parse_with_days)]
    duration: Duration,
    /// Kind of alert, as in `orca alert ls`
    #[arg(long)]
    kind: Option<AlertKind>,
    /// Hostname of a node, which includes its Compose projects
    #[arg(long)]
    node: Option<String>,
    /// Full name of a service
    #[arg(long)]
    service: Option<String>,
    /// Name of a stack or Compose project
    #[arg(long)]
    stack: Option<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.silenceContext",
    columns: "{{.ID}}\t{{.Matches}}\t{{.Remaining}}\t{{.Author}}\t{{.Comment}}",
    headers: &[("ID", "ID")],
};

/// Runs an `orca alert silence` subcommand.
pub async fn run(host: &DaemonTarget, command: SilenceCommand) -> Result<()> {
    let mut client = Client::connect(host).await?;
    match command {
        SilenceCommand::Create(CreateArgs { comment, duration, kind, node, service, stack }) => {
            let filter = AlertFilter { kind, node, stack, service };
            let change =
                AlertChange::CreateSilence { filter: filter.clone(), duration, comment: comment.unwrap_or_default() };
            let alerts = client::alerts::change(&mut client, change).await?;

            // The silence exists by now, so a failed check must not hide its ID.
            if matches!(has_known_names(&mut client, &filter).await, Ok(false)) {
                options::warn(&format!(
                    "no service of the cluster or of this node's Compose projects matches {filter}; check the full name"
                ));
            }

            let created = alerts.silences.iter().rfind(|silence| silence.filter == filter);
            created.map_or(Ok(()), |silence| format::write(&format!("{}\n", silence.id)))
        }
        SilenceCommand::Ls { format } => {
            let alerts = client::alerts::list(&mut client).await?;
            LISTING.print(&format, &Vec::from_iter(alerts.silences.iter().map(row)))
        }
        SilenceCommand::Rm { id } => {
            client::alerts::change(&mut client, AlertChange::RemoveSilence(id)).await?;
            format::write(&format!("{id}\n"))
        }
    }
}

/// Returns whether a service has the names in `filter`. The projects of other nodes are unknown.
async fn has_known_names(client: &mut Client, filter: &AlertFilter) -> Result<bool> {
    if filter.stack.is_none() && filter.service.is_none() {
        return Ok(true);
    }

    let mut known = services::list_all(client, None).await?;
    if let Some(mut projects) = client.project_manager().await? {
        known.extend(services::list_all(&mut projects, None).await?);
    }

    known.retain(|it| filter.stack.is_none() || filter.stack.as_deref() == it.spec.owning_stack());
    Ok(known.iter().any(|it| filter.service.as_ref().is_none_or(|name| *name == it.spec.name)))
}

fn row(silence: &AlertSilence) -> Value {
    let row = json!({
        "ID": silence.id.to_string(),
        "Matches": silence.filter.to_string(),
        "Remaining": human::duration(silence.until.since(clock::now())),
        "Until": silence.until.to_rfc3339_trimmed(),
        "Author": silence.actor,
        "Comment": silence.comment,
    });
    Value::row(&row, Default::default())
}
