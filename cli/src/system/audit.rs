//! `orca system audit`: shows who changed what in the cluster.

use api::control::ReadJournalRequest;
use api::types::Note;
use model::Timestamp;
use serde_json::json;

use crate::client::{Client, Host};
use crate::clock;
use crate::error::{Error, Result};
use crate::filter::Filters;
use crate::output::format::{self, Format, Listing};
use template::Value;

/// Arguments of `orca system audit`.
#[derive(Debug, clap::Args)]
pub struct AuditArgs {
    /// Show entries since a timestamp or relative time, such as 10m, 2026-01-02T15:04:05Z or Unix seconds
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Filter output: by=, kind=service|node|secret|config|network|task|cluster, name=
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.auditContext",
    columns: "{{.Time}}\t{{.By}}\t{{.Action}}\t{{.Kind}}\t{{.Name}}\t{{.Changes}}",
    headers: &[],
};

/// Lists the changes made by users that are still in the managers' audit log, oldest first.
pub async fn audit(host: &Host, args: AuditArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["by", "kind", "name"])?;
    let since = args.since.as_deref().map(|text| clock::parse(text, clock::now())).transpose();
    let since = since.map_err(|reason| Error::Flag {
        flag: "--since",
        value: args.since.clone().unwrap_or_default(),
        reason,
    })?;
    let mut client = Client::connect(host).await?;
    let notes = journal(&mut client, since.unwrap_or(Timestamp(0))).await?;
    let wanted = |note: &&Note| {
        !note.by.is_empty()
            && filters.any("by", |by| note.by == by || note.by.split('@').next() == Some(by))
            && filters.any("kind", |kind| note.kind == kind)
            && filters.matches("name", &note.name)
    };
    let rows: Vec<Value> = notes.iter().filter(wanted).map(row).collect();
    LISTING.print(&args.format, &rows)
}

/// Fetches the audit events since the given time from the managers.
pub async fn journal(client: &mut Client, since: Timestamp) -> Result<Vec<Note>> {
    let request = ReadJournalRequest { since: Some(since.0), after: 0, follow: false };
    let mut stream = client.control.read_journal(request).await?.into_inner();
    let mut notes = Vec::new();
    while let Some(note) = stream.message().await? {
        notes.push(note);
    }
    Ok(notes)
}

fn row(note: &Note) -> Value {
    let row = json!({
        "Time": Timestamp(note.at).to_rfc3339(),
        "By": note.by,
        "Action": note.action,
        "Kind": note.kind,
        "Name": note.name,
        "ID": note.id,
        "Changes": changes(note),
    });
    Value::row(&row, Default::default())
}

/// Formats the changes in an audit event, such as `image a:1 -> a:2, environment`.
fn changes(note: &Note) -> String {
    let mut told = Vec::new();
    let mut words = Vec::new();
    for (key, new) in &note.attributes {
        if let Some(key) = key.strip_suffix(".new") {
            let old = note.attributes.get(&format!("{key}.old")).map(String::as_str).unwrap_or_default();
            words.push(format!("{key} {} -> {}", crate::registry::shown(old), crate::registry::shown(new)));
            told.push(key);
        }
    }
    let others = note.attributes.get("changed").map(String::as_str).unwrap_or_default();
    let is_told = |key: &&str| told.iter().any(|told| key.rsplit('.').next() == Some(*told));
    words.extend(others.split(", ").filter(|key| !key.is_empty() && !is_told(key)).map(str::to_owned));
    words.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_told_once() {
        let attributes = [
            ("image.old", "a:1@sha256:x"),
            ("image.new", "a:2@sha256:y"),
            ("replicas.old", "1"),
            ("replicas.new", "2"),
            ("changed", "deploy.replicas, image, environment"),
        ];
        let attributes = attributes.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let note = Note { attributes, ..Note::default() };
        assert_eq!(changes(&note), "image a:1 -> a:2, replicas 1 -> 2, environment");
    }
}
