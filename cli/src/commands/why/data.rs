//! The part of `orca why` that says which data would survive a loss.

use std::time::Duration;

use explain::Snapshot;
use explain::health::ServiceHealth;
use explain::names::list;
use explain::protection::{self, Report, Selection};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::output::format;
use crate::output::table::{Table, printable};

/// How long the managers may take. A project is explained without them.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the selected data and its copies.
pub async fn fetch(client: &Client, selection: Selection<'_>) -> Result<Snapshot> {
    let mut client = client.clone();
    match tokio::time::timeout(TIMEOUT, protection::fetch(&mut client, selection)).await {
        Ok(snapshot) => Ok(snapshot?),
        Err(_) => Err(Error::Precondition("the managers do not respond".into())),
    }
}

/// Explains the stack, project or volume `name`. Returns `false` if there is none.
pub async fn print_named(client: &Client, name: &str) -> Result<bool> {
    let snapshot = fetch(client, Selection::Stack(name)).await?;
    let report = Report::new(&snapshot, Selection::Stack(name));
    if let Some(summary) = describe_stack(&snapshot, name) {
        let data = match snapshot.services_of_stack(name).find_map(|it| model::preview::parent_of(it.spec.preview()?)) {
            Some(parent) => format!("It is a preview of {parent}. Its volumes have no backup, and end with it.\n"),
            None if report.rows.is_empty() => "It keeps no data.\n".into(),
            None => render(&snapshot, &report),
        };
        return format::write(&format!("{summary}\n\n{data}")).map(|()| true);
    }
    if !report.rows.is_empty() {
        return format::write(&render(&snapshot, &report)).map(|()| true);
    }

    let snapshot = fetch(client, Selection::Volume(name)).await?;
    let report = Report::new(&snapshot, Selection::Volume(name));
    format::write(&render(&snapshot, &report)).map(|()| !report.rows.is_empty())
}

fn describe_stack(snapshot: &Snapshot, name: &str) -> Option<String> {
    let services = Vec::from_iter(snapshot.services_of_stack(name));
    let ServiceHealth { status, running, desired, .. } = ServiceHealth::of_stack(snapshot, &services)?;
    let kind = if services.iter().any(|service| service.spec.is_swarm()) { "Stack" } else { "Project" };
    let summary = format!("{kind} {name} is {status}, with {running} of {desired} replicas.");

    let troubled = services.iter().filter(|it| ServiceHealth::new(snapshot, it).health.needs_attention());
    let commands = list(troubled.map(|it| format!("`orca why {}`", it.spec.name)).collect());
    Some(if commands.is_empty() { summary } else { format!("{summary} See {commands}.") })
}

/// Returns the table of what would survive, followed by the gaps and the notes. It is empty without data.
pub fn render(snapshot: &Snapshot, report: &Report<'_>) -> String {
    if report.rows.is_empty() {
        return String::new();
    }

    let mut table =
        Table::new(&["DATA", "NODE", "IF ITS DISK IS LOST", "IF ITS NODE IS LOST", "IF ALL NODES ARE LOST"]);
    for row in &report.rows {
        let [disk, node, all] = row.survivors.each_ref().map(|it| it.describe(snapshot.now));
        table.row([row.name.clone(), row.node.clone(), disk, node, all]);
    }

    let lines = |lines: &[String], indent: &str| -> String {
        lines.iter().flat_map(|line| [indent.to_owned(), printable(line), "\n".into()]).collect()
    };
    let mut parts = vec![table.render()];
    parts.extend(report.gaps.iter().map(|gap| format!("{}.\n{}", printable(&gap.title), lines(&gap.notes, "  "))));
    parts.extend((!report.notes.is_empty()).then(|| lines(&report.notes, "")));
    parts.join("\n")
}
