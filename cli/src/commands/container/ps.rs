//! The `orca ps` command.

use api::node::Container;
use clap::Args;
use client::containers::{FILTER_KEYS, Selection, list, replace_moved_images};
use docker_types::convert::summary;
use docker_types::filters::Filters;
use model::Timestamp;
use serde_json::{Value as Json, json};
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::{human, ports};

/// Arguments of `orca ps`.
#[derive(Debug, Args)]
pub struct PsArgs {
    /// Include containers that are not running
    #[arg(short, long)]
    all: bool,
    /// List only matching containers, such as status=exited or label=KEY
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// List only this many of the newest containers, running or not
    #[arg(short = 'n', long, value_name = "NUMBER", default_value_t = -1, allow_negative_numbers = true)]
    last: i64,
    /// List only the newest container, running or not
    #[arg(short, long)]
    latest: bool,
    /// Show values in full
    #[arg(long)]
    no_trunc: bool,
    /// Print only container IDs
    #[arg(short, long)]
    quiet: bool,
    /// Include each container's disk usage
    #[arg(short, long)]
    size: bool,
}

const HEADERS: &[(&str, &str)] = &[("ID", "CONTAINER ID"), ("RunningFor", "CREATED")];

const KIND: &str = "*formatter.ContainerContext";

const COLUMNS: &str = "{{.ID}}\t{{.Image}}\t{{.Command}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}\t{{.Names}}";

/// Lists containers, newest first.
pub async fn ps(host: &DaemonTarget, args: PsArgs) -> Result<()> {
    let last = if args.latest && args.last == -1 { 1 } else { args.last };
    let last = usize::try_from(last).ok().filter(|last| *last > 0);
    let selection = Selection { all: args.all, last, filters: Filters::parse(&args.filter, FILTER_KEYS)? };
    selection.check()?;
    if args.quiet && args.format.is_some() {
        eprintln!("WARNING: --format is ignored because --quiet is also set");
    }

    let format = listing_format(args.format, args.quiet, |config| &config.ps_format)?;
    let mut client = Client::connect(host).await?;
    let size = args.size || format.mentions(".Size");
    let mut containers = list(&mut client, &selection, size).await?;
    if !args.quiet {
        replace_moved_images(&mut client, &mut containers, args.no_trunc).await;
    }

    let now = clock::now();
    let rows: Vec<Value> = containers.iter().map(|container| value(container, now, args.no_trunc)).collect();
    if args.quiet {
        return Listing::default().print(&Format::Template("{{.ID}}".into()), &rows);
    }

    let columns = format!("{COLUMNS}\t{{{{.Size}}}}");
    Listing { kind: KIND, headers: HEADERS, columns: if args.size { &columns } else { COLUMNS } }.print(&format, &rows)
}

/// Returns a container's table row as a template value that includes its labels.
pub fn value(container: &Container, now: Timestamp, no_trunc: bool) -> Value {
    let labels = container.labels.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
    Value::row(&row(container, now, no_trunc), labels)
}

/// Returns the image reference as the user specified it.
pub fn image(container: &Container) -> String {
    container.spec.as_ref().map(|spec| spec.image.clone()).unwrap_or_default()
}

/// Returns the text of the STATUS column.
pub fn status(container: &Container, now: Timestamp) -> String {
    container.status.as_ref().map_or_else(|| "Created".into(), |status| human::status(status, now))
}

/// Returns the fields that Docker's `ps --format` provides for a container.
pub fn row(container: &Container, now: Timestamp, no_trunc: bool) -> Json {
    let created = Timestamp(container.created_at);
    let attached = container.attachments.iter().map(|attachment| attachment.network.as_str());
    let networks: Vec<&str> = attached.chain(summary::addressless_network(container)).collect();
    let mount = |mount: &api::node::MountPoint| {
        let name = if mount.name.is_empty() { &mount.source } else { &mount.name };
        match no_trunc || name.chars().count() <= 15 {
            true => name.clone(),
            false => name.chars().take(14).chain(['…']).collect(),
        }
    };

    let mounts: Vec<String> = container.mounts.iter().map(mount).collect();
    let volumes = container.mounts.iter().filter(|mount| mount.kind == "volume").count();
    json!({
        "Command": human::command(&container.args, no_trunc),
        "CreatedAt": clock::docker_time(created),
        "ID": human::display_id(&container.id, no_trunc),
        "Image": if no_trunc { image(container) } else { human::display_name(&image(container)).to_owned() },
        "Labels": format::labels(&container.labels),
        "LocalVolumes": volumes.to_string(),
        "Mounts": mounts.join(","),
        "Names": container.name,
        "Networks": networks.join(","),
        "Platform": null,
        "Ports": ports::ports(container),
        "RunningFor": human::ago(created, now),
        "Size": size(container),
        "State": container.status.as_ref().map_or("created", summary::state),
        "Status": status(container, now),
    })
}

/// Formats the SIZE column, such as `2B (virtual 4.3MB)`: the size of the writable layer, then the total including the
/// image.
fn size(container: &Container) -> String {
    let size_rw = human::size(container.size_rw.unwrap_or(0));
    match container.size_root_fs {
        Some(all) => format!("{size_rw} (virtual {})", human::size(all)),
        None => size_rw,
    }
}
