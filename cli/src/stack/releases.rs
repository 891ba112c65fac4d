//! `orca stack history|rollback`.

use api::control::{ListReleasesRequest, PlanAction, PlanResponse, ReleaseSummary, RollbackStackRequest};
use compose::Plan;
use model::{Service, Timestamp};
use serde_json::json;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::output::human;
use crate::plan_summary;
use crate::service;
use template::Value;

/// Arguments of `orca stack history`.
#[derive(Debug, clap::Args)]
pub struct HistoryArgs {
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Name of the stack
    stack: String,
}

/// Arguments of `orca stack rollback`.
#[derive(Debug, clap::Args)]
pub struct RollbackArgs {
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// Name of the stack
    stack: String,
    /// Release number from `orca stack history` (default: the latest earlier release that converged)
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    release: Option<u64>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.releaseContext",
    columns: "{{.Release}}\t{{.Deployed}}\t{{.By}}\t{{.Changes}}",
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
    LISTING.print(&args.format, &rows)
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
    let row = json!({
        "Release": release.number,
        "Deployed": human::ago(Timestamp(release.at), clock::now()),
        "DeployedAt": Timestamp(release.at).to_rfc3339(),
        "By": release.actor,
        "Changes": changes.join(", "),
    });
    Value::row(&row, Default::default())
}

/// Rolls a stack back to an earlier release and waits for it to converge.
pub async fn rollback(host: &DaemonTarget, args: RollbackArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let request = RollbackStackRequest { stack: args.stack.clone(), release: args.release.unwrap_or_default() };
    let reply = client.control.rollback_stack(request).await.map_err(service::change_failed)?.into_inner();
    format::write(&format!("Rolling back {} to release {}\n", args.stack, reply.release))?;
    let is_present = |service: &Service| !service.removing;
    // If the managers perform this as an ordinary update, a completed rollback means that the update failed.
    let operation = if reply.as_rollback { service::Operation::Rollback } else { service::Operation::Update };
    service::wait_for_stack(&mut client, &args.stack, is_present, reply.version, operation, &args.wait).await
}
