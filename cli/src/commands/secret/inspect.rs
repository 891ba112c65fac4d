//! The `orca secret inspect` and `orca config inspect` commands.

use client::secrets::{self, Kind, SecretOrConfig, list_named};
use serde_json::Value as Json;

use crate::client::{Client, DaemonTarget};
use crate::error::{Result, combine_errors, find_each};
use crate::output::format;
use crate::output::table::printable;

/// Arguments of `orca secret inspect` and `orca config inspect`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
    /// Names or IDs
    #[arg(required = true)]
    names: Vec<String>,
}

/// Prints detailed information on secrets or configs. The data of a secret is never shown.
pub async fn inspect(host: &DaemonTarget, kind: Kind, args: Args) -> Result<()> {
    format::validate_template(args.format.as_deref())?;
    let mut client = Client::connect(host).await?;
    let all = list_named(&mut client, kind, &args.names).await?;
    let (found, failed) = find_each(&args.names, |name| Ok(secrets::find(kind, &all, name)?));

    if args.pretty {
        let texts: Vec<String> = found.iter().map(|content| pretty(kind, content)).collect();
        format::write(&texts.join("\n"))?;
    } else {
        let objects: Vec<Json> = found.iter().map(|content| content.inspect.clone()).collect();
        format::print_inspected(args.format.as_deref(), &objects)?;
    }
    combine_errors(failed)
}

/// Looks up a secret or config by name or ID and returns its Docker inspect object.
pub async fn find(client: &mut Client, kind: Kind, name: &str) -> Result<Json> {
    let all = list_named(client, kind, &[name.to_owned()]).await?;
    Ok(secrets::find(kind, &all, name)?.inspect.clone())
}

fn pretty(kind: Kind, content: &SecretOrConfig) -> String {
    let SecretOrConfig { id, meta, name, labels, template, data, .. } = content;
    let mut text = format!("ID:\t\t\t{id}\nName:\t\t\t{name}\n");
    text += if labels.is_empty() { "Labels:\n" } else { "Labels:\n - " };
    text += &labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("\n - ");
    text += if labels.is_empty() { "" } else { "\n" };
    if kind == Kind::Secret {
        text += "Driver:\t\t\t\n";
    }
    if *template {
        text += "Templating:\t\tgolang\n";
    }

    text +=
        &format!("Created at:\t\t{}\nUpdated at:\t\t{}\n", meta.created_at.to_rfc3339(), meta.updated_at.to_rfc3339());
    if let Some(data) = data {
        // Sanitize control characters, which could move the terminal's cursor.
        let shown = String::from_utf8_lossy(data);
        let shown: Vec<String> = shown.lines().map(printable).collect();
        text += &format!("Data:\n{}\n", shown.join("\n"));
    }
    text
}
