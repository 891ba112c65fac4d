//! `orca context ls`.

use clap::Args;
use serde_json::json;
use template::Value;

use super::find;
use crate::context::resolve::ConnectionOptions;
use crate::context::store::{Context, Store};
use crate::error::Result;
use crate::output::format::{self, Format, Listing, natural_key};

/// Arguments of `orca context ls`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Print only context names
    #[arg(short, long)]
    quiet: bool,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.clientContextContext",
    columns: "{{.Name}}{{if .Current}} *{{end}}\t{{.Description}}\t{{.DockerEndpoint}}\t{{.Error}}",
    headers: &[("DockerEndpoint", "DOCKER ENDPOINT"), ("Current", "")],
};

pub fn list(store: &Store, options: &ConnectionOptions, args: ListArgs) -> Result<()> {
    let in_use = options.effective_context(&store.current()?);
    let mut names = store.names();
    // List the current context even if it no longer exists. Its row then shows the error that makes all other commands
    // fail.
    if !names.contains(&in_use) {
        names.push(in_use.clone());
    }

    names.sort_by(|a, b| natural_key(a).cmp(&natural_key(b)));
    if args.quiet {
        return format::write(&names.iter().map(|name| format!("{name}\n")).collect::<String>());
    }

    let row = |name: &String| {
        let (context, error) = match find(store, options, name) {
            Ok(context) => (context, String::new()),
            Err(error) => (Context::new(name, ""), error.to_string()),
        };
        Value::from(&json!({
            "Current": *name == in_use,
            "Description": context.description,
            "DockerEndpoint": context.host,
            "Error": error,
            "Name": name,
        }))
    };
    LISTING.print(&args.format, &names.iter().map(row).collect::<Vec<_>>())
}
