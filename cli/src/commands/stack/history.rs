//! `orca stack history`.

use api::control::{ListReleasesRequest, PlanAction, PlanResponse, ReleaseSummary};
use compose::Plan;
use model::Timestamp;
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::output::{human, plan_summary};

/// Arguments of `orca stack history`.
#[derive(Debug, clap::Args)]
pub struct HistoryArgs {
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Name of the stack
    stack: String,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.releaseContext",
    columns: "{{.Release}}\t{{.Deployed}}\t{{.By}}\t{{.Status}}\t{{.Changes}}\t{{.Failure}}",
    headers: &[],
};

/// Lists the releases of a stack, newest first.
pub async fn history(host: &DaemonTarget, args: HistoryArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let request = ListReleasesRequest { stack: args.stack.clone() };
    let releases = client.control.list_releases(request).await?.into_inner().releases;
    if releases.is_empty() {
        return Err(Error::NotFound { kind: "stack with releases", name: args.stack });
    }
    let rows: Vec<Value> = releases.iter().rev().map(|release| row(release, &args.stack)).collect();
    let has_commits = releases.iter().any(|release| release.source.is_some());
    let columns = LISTING.columns.replace("{{.By}}", if has_commits { "{{.By}}\t{{.Commit}}" } else { "{{.By}}" });
    Listing { columns: &columns, ..LISTING }.print(&args.format, &rows)
}

fn row(release: &ReleaseSummary, stack: &str) -> Value {
    let planned = Plan { name: stack.to_owned(), reply: PlanResponse::default(), nodes: Vec::new() };
    let describe = |service: &api::control::ServicePlan| {
        let name = service.name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(&service.name);
        let sign = match service.action() {
            PlanAction::Created => "+",
            PlanAction::Removed => "-",
            _ => "",
        };
        format!("{sign}{name}{}", plan_summary::changes(&planned, service))
    };

    let mut changes: Vec<String> = release.services.iter().map(describe).collect();
    if release.rollback_of > 0 {
        changes.insert(0, format!("rollback to release {}", release.rollback_of));
    }

    let mut row = json!({
        "Release": release.number,
        "Deployed": human::ago(Timestamp(release.at), clock::now()),
        "DeployedAt": Timestamp(release.at).to_rfc3339(),
        "By": release.actor,
        "Status": model::ReleaseStatus::from(release.status()).as_str(),
        "Failure": explain::failure::plain(&release.failure),
        "Kept": release.kept.join(", "),
        "Changes": changes.join(", "),
    });
    super::list::add_source(&mut row, release.source.clone().and_then(|it| it.try_into().ok()).as_ref());
    Value::row(&row, Default::default())
}
