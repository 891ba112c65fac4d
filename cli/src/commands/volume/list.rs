//! `orca volume ls`.

use api::node::{ListVolumesRequest, Volume};
use clap::Args;
use client::volumes::{FILTERS, matches};
use docker_types::filters::Filters;
use serde_json::{Value as Json, json};
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing, natural_key};

/// Arguments of `orca volume ls`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// List the named local volumes of all nodes, with their size and the services that use them
    #[arg(long)]
    pub(super) cluster: bool,
    /// Provide filter values, such as dangling=true or label=KEY
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Print only volume names
    #[arg(short, long)]
    quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.volumeContext",
    columns: "{{.Driver}}\t{{.Name}}",
    headers: &[("Name", "VOLUME NAME")],
};

/// Lists volumes, sorted by name.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, FILTERS)?;
    let dangling = filters.bool_value("dangling")?;
    if args.cluster {
        let format = args.format.unwrap_or(Format::Table);
        return super::cluster::list(&mut Client::connect(host).await?, &filters, format, args.quiet).await;
    }
    let format = listing_format(args.format, args.quiet, |config| &config.volumes_format)?;
    let mut client = Client::connect(host).await?;
    let mut volumes = client.node.list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    volumes.retain(|volume| matches(volume, &filters, dangling));
    print(volumes, &format, args.quiet)
}

/// Prints volumes, sorted by name. With `quiet` and the default format, prints only the names.
pub fn print(mut volumes: Vec<Volume>, format: &Format, quiet: bool) -> Result<()> {
    volumes.sort_by(|a, b| natural_key(&a.name).cmp(&natural_key(&b.name)));
    let rows: Vec<Value> = volumes.iter().map(|volume| Value::row(&row(volume), volume.labels.clone())).collect();
    LISTING.print(&format.with_quiet(quiet, "{{.Name}}"), &rows)
}

/// Returns the table row of a volume, with Docker's field names.
pub fn row(volume: &Volume) -> Json {
    json!({
        "Availability": "N/A",
        "Driver": volume.driver,
        "Group": "N/A",
        "Labels": format::labels(&volume.labels),
        "Links": "N/A",
        "Mountpoint": volume.mountpoint,
        "Name": volume.name,
        "Scope": if volume.is_global { "global" } else { "local" },
        "Size": "N/A",
        "Status": "N/A",
    })
}
