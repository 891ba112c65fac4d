//! `orca volume ls|create|inspect|rm|prune`.

mod prune;

use std::collections::BTreeMap;

use api::node::{CreateVolumeRequest, InspectVolumeRequest, ListVolumesRequest, RemoveVolumeRequest, Volume};
use api::types::VolumeSpec;
use clap::Args;
use docker_api::convert;
use serde_json::{Value as Json, json};

use crate::client::{Client, DaemonTarget};
use crate::container::flags;
use crate::docker_config::listing_format;
use crate::error::{Error, Result};
use crate::filter::Filters;
use crate::inspect;
use crate::output::format::{self, Format, Listing, natural_key};
use template::Value;

pub use prune::{PruneArgs, prune, prune_now, prune_request};

/// Arguments of `orca volume ls`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Provide filter values, such as dangling=true or label=KEY
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Only display volume names
    #[arg(short, long)]
    quiet: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
}

/// Arguments of `orca volume create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Specify volume driver name (only local is supported)
    #[arg(short, long, default_value = "local")]
    driver: String,
    /// Set metadata for a volume
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label: Vec<String>,
    /// Set options of the local driver: type, o, device
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    opt: Vec<String>,
    /// Specify volume name (legacy form of the positional argument)
    #[arg(long = "name", value_name = "NAME", hide = true, conflicts_with = "name")]
    named: Option<String>,
    /// Name of the volume
    name: Option<String>,
}

/// Arguments of `orca volume inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Volumes to inspect
    #[arg(required = true)]
    volumes: Vec<String>,
}

/// Arguments of `orca volume rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Do not error if a volume does not exist
    #[arg(short, long)]
    force: bool,
    /// Volumes to remove
    #[arg(required = true)]
    volumes: Vec<String>,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.volumeContext",
    columns: "{{.Driver}}\t{{.Name}}",
    headers: &[("Name", "VOLUME NAME")],
};

/// Lists volumes, sorted by name.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["dangling", "driver", "label", "name"])?;
    let dangling = filters.bool_value("dangling")?;
    let format = listing_format(args.format, args.quiet, |config| &config.volumes_format)?;
    let mut client = Client::connect(host).await?;
    let mut volumes = client.node.list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    volumes.retain(|volume| {
        dangling.is_none_or(|wanted| volume.used_by.is_empty() == wanted)
            && filters.any("driver", |wanted| wanted == volume.driver)
            && filters.matches("name", &volume.name)
            && filters.matches_labels(&labels(volume))
    });
    print(volumes, &format, args.quiet)
}

/// Prints volumes, sorted by name. With `quiet` and the default format, prints only the names.
pub fn print(mut volumes: Vec<Volume>, format: &Format, quiet: bool) -> Result<()> {
    volumes.sort_by(|a, b| natural_key(&a.name).cmp(&natural_key(&b.name)));
    let rows: Vec<Value> = volumes.iter().map(|volume| Value::row(&row(volume), labels(volume))).collect();
    match quiet && *format == Format::Table {
        true => LISTING.print(&Format::Template("{{.Name}}".into()), &rows),
        false => LISTING.print(format, &rows),
    }
}

fn labels(volume: &Volume) -> BTreeMap<String, String> {
    volume.labels.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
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
        "Scope": "local",
        "Size": "N/A",
        "Status": "N/A",
    })
}

/// Creates a volume and prints its name.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    crate::container::mounts::check_driver(&args.driver).map_err(|reason| Error::Flag {
        flag: "--driver",
        value: args.driver.clone(),
        reason,
    })?;
    let mut client = Client::connect_or_start(host).await?;
    let spec =
        VolumeSpec { labels: flags::labels(&args.label), driver_opts: flags::labels(&args.opt), external: false };
    let request = CreateVolumeRequest { name: args.name.or(args.named), spec: Some(spec) };
    let volume = client.node.create_volume(request).await?;
    format::write(&format!("{}\n", volume.into_inner().name))
}

/// Prints a JSON array with one object per volume, in Docker's format.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    inspect::print_all(args.format.as_deref(), &args.volumes, async |name| find(&mut client, name).await).await
}

/// Looks up a volume and returns its `inspect` object in Docker's format.
pub async fn find(client: &mut Client, name: &str) -> Result<Json> {
    let volume = client.node.inspect_volume(InspectVolumeRequest { volume: name.to_owned() }).await?.into_inner();
    Ok(json!(convert::volume(&volume)))
}

/// Removes the given volumes. A volume that a container uses cannot be removed.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failures = 0;
    for volume in args.volumes {
        let request = RemoveVolumeRequest { volume: volume.clone(), force: args.force };
        match client.node.remove_volume(request).await {
            Ok(_) => format::write(&format!("{volume}\n"))?,
            Err(status) => {
                failures += 1;
                eprintln!("orca: {}", Error::from(status));
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
