//! `orca alert`: lists alerts, and manages where and when they are sent.

mod silence;
mod target;

use std::time::Duration;

use docker_types::convert::human;
use model::{AlertChange, AlertRecord, Alerts};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::options;

/// Manage alerts, their targets and silences
#[derive(Debug, clap::Subcommand)]
pub enum AlertCommand {
    /// Show or set how long a problem must last before it is reported
    Delay {
        /// New delay, from 1s to 1h
        #[arg(value_parser = model::duration::parse)]
        duration: Option<Duration>,
    },
    /// List alerts
    #[command(alias = "list")]
    Ls {
        /// Also show recently resolved alerts
        #[arg(short, long)]
        all: bool,
        /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
        #[arg(long, default_value = "table", value_parser = format::parse)]
        format: Format,
    },
    /// Hold back alerts for a limited time
    #[command(subcommand)]
    Silence(silence::SilenceCommand),
    /// Manage where alerts are sent
    #[command(subcommand)]
    Target(target::TargetCommand),
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.alertContext",
    columns: "{{.Kind}}\t{{.Severity}}\t{{.Status}}\t{{.Since}}\t{{.Sent}}\t{{.Pending}}\t{{.Title}}",
    headers: &[],
};

/// Runs an `orca alert` subcommand.
pub async fn run(host: &DaemonTarget, command: AlertCommand) -> Result<()> {
    match command {
        AlertCommand::Delay { duration } => delay(host, duration).await,
        AlertCommand::Ls { all, format } => list(host, all, &format).await,
        AlertCommand::Silence(subcommand) => silence::run(host, subcommand).await,
        AlertCommand::Target(subcommand) => target::run(host, subcommand).await,
    }
}

async fn delay(host: &DaemonTarget, duration: Option<Duration>) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let alerts = match duration {
        Some(delay) => client::alerts::change(&mut client, AlertChange::SetDelay(delay)).await?,
        None => client::alerts::list(&mut client).await?,
    };
    format::write(&format!("{:?}\n", alerts.delay))
}

async fn list(host: &DaemonTarget, all: bool, format: &Format) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let alerts = client::alerts::list(&mut client).await?;
    if alerts.targets.is_empty() {
        options::warn("alerts are off until you add a target with `orca alert target create NAME URL`");
    }
    for (name, failure) in &alerts.log.failures {
        options::warn(&format!("deliveries to alert target {name} fail: {}", failure.error));
    }

    let shown = alerts.log.records.iter().rev().filter(|record| all || record.is_firing());
    LISTING.print(format, &Vec::from_iter(shown.map(|record| row(&alerts, record))))
}

fn row(alerts: &Alerts, record: &AlertRecord) -> Value {
    let alert = &record.alert;
    let now = clock::now();
    let status = if record.is_firing() && alerts.is_silenced(alert, now) { "silenced" } else { record.status() };

    let row = json!({
        "Kind": alert.kind.to_string(),
        "Severity": alert.severity(),
        "Status": status,
        "Since": human::ago(record.since, now),
        "Sent": Vec::from_iter(record.notified.difference(&record.pending).cloned()).join(","),
        "Pending": Vec::from_iter(record.pending.iter().cloned()).join(","),
        "Node": alert.node,
        "Stack": alert.stack,
        "Service": alert.service,
        "Title": alert.title,
        "Text": alert.text,
    });
    Value::row(&row, Default::default())
}
