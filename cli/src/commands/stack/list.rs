//! `orca stack ls`.

use std::collections::BTreeMap;

use model::{ReleaseSource, StackSummary, preview};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget, services};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::human;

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
    let client = Client::connect(host).await?;
    let summaries = async { Ok(client::releases::summaries(&client, None).await?) };
    let (counts, summaries) = tokio::try_join!(count_services(&client, None), summaries)?;
    let mut summaries = BTreeMap::from_iter(summaries.into_iter().map(|it| (it.name.clone(), it)));

    let describe = |(name, count): (String, usize)| {
        (summaries.remove(&name).unwrap_or(StackSummary { name, ..StackSummary::default() }), count)
    };
    let mut stacks = Vec::from_iter(counts.into_iter().map(describe));
    stacks.sort_by(|(a, _), (b, _)| {
        let key = |name| (format::natural_key(preview::root(name)), format::natural_key(name));
        key(&a.name).cmp(&key(&b.name))
    });

    // Without commits and previews, the table is Docker's.
    let mut columns = LISTING.columns.to_owned();
    if stacks.iter().any(|(stack, _)| stack.source.is_some()) {
        columns += "\t{{.Commit}}";
    }
    if stacks.iter().any(|(stack, _)| stack.preview.is_some()) {
        columns += "\t{{.Expires}}\t{{.URL}}";
    }

    let rows = Vec::from_iter(stacks.iter().map(|(stack, count)| row(stack, *count, &args.format)));
    Listing { columns: &columns, ..LISTING }.print(&args.format, &rows)
}

/// Prints the row of one stack.
pub async fn print_one(client: &Client, stack: &StackSummary, format: &Format) -> Result<()> {
    let count = count_services(client, Some(stack.name.clone())).await?.into_values().sum();
    LISTING.print(format, &[row(stack, count, format)])
}

/// Counts the services of each stack, or only of `stack`.
async fn count_services(client: &Client, stack: Option<String>) -> Result<BTreeMap<String, usize>> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for service in services::list_all(&mut client.clone(), stack).await? {
        // Skip Compose projects that were started with `orca up`, because they are not stacks.
        if let Some(member) = service.spec.stack.as_ref().filter(|_| service.spec.is_swarm()) {
            *counts.entry(member.stack.clone()).or_default() += 1;
        }
    }
    Ok(counts)
}

fn row(stack: &StackSummary, services: usize, format: &Format) -> Value {
    let expires_at = stack.preview.as_ref().map(|preview| preview.expires_at);
    let mut row = json!({
        "Name": stack.name,
        "Services": services.to_string(),
        "Parent": preview::parent_of(&stack.name).unwrap_or_default(),
        "URL": stack.url,
        "Expires": expires_at.map(|at| format!("in {}", human::duration(at.since(clock::now())).to_lowercase())).unwrap_or_default(),
        "ExpiresAt": expires_at.map(|at| at.to_rfc3339()).unwrap_or_default(),
    });
    add_source(&mut row, stack.source.as_ref());

    // A stack without a commit or a preview has Docker's JSON. A template may name any field.
    if let Some(fields) = row.as_object_mut().filter(|_| *format == Format::Json) {
        let is_plain = stack.source.is_none() && stack.preview.is_none();
        fields.retain(|name, _| !is_plain || name == "Name" || name == "Services");
    }
    Value::row(&row, Default::default())
}

/// Adds the fields of a commit to a row.
pub fn add_source(row: &mut serde_json::Value, source: Option<&ReleaseSource>) {
    row["Commit"] = source.map(ReleaseSource::short).unwrap_or_default().into();
    row["CommitID"] = source.map_or("", |it| &it.commit).into();
    row["Subject"] = source.map_or("", |it| &it.subject).into();
    row["Dirty"] = source.is_some_and(|it| it.is_dirty).into();
}
