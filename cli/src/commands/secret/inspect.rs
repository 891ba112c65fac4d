//! The `orca secret inspect` and `orca config inspect` commands.

use client::secrets::{self, Kind, SecretOrConfig, list_named};
use serde_json::Value as Json;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Result, combine_errors, find_each};
use crate::output::{format, human};

/// Arguments of `orca secret inspect` and `orca config inspect`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Print readable text instead of JSON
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

    if args.pretty || args.format.as_deref() == Some("pretty") {
        let texts: Vec<String> = found.into_iter().map(pretty).collect();
        format::write(&texts.concat())?;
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

/// Formats a secret or config. Docker aligns the two differently.
fn pretty(content: &SecretOrConfig) -> String {
    let SecretOrConfig { id, meta, name, labels, template, data, .. } = content;
    let labels = human::label_section("Labels", " - ", labels);
    let templating = if *template { "Templating:\t\tgolang\n" } else { "" };
    let [created, updated] = [meta.created_at, meta.updated_at].map(|at| clock::docker_time(at).to_lowercase());

    match data.as_deref().map(String::from_utf8_lossy) {
        None => format!(
            "ID:              {id}\nName:              {name}\n{labels}Driver:\n{templating}\
             Created at:        {created}\nUpdated at:        {updated}\n"
        ),
        Some(data) => format!(
            "ID:\t\t\t{id}\nName:\t\t\t{name}\n{labels}{templating}\
             Created at:            \t{created}\nUpdated at:            \t{updated}\nData:\n{data}\n"
        ),
    }
}
