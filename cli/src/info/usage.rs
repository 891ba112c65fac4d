//! The `orca system df` command.

use std::collections::BTreeMap;

use api::image::BuildCacheEntry;
use api::node::{Container, Image, ListContainersRequest, ListImagesRequest, ListVolumesRequest, Volume};
use clap::Args;
use model::Timestamp;
use serde_json::{Value as Json, json};

use super::shares::Layers;
use crate::client::{Client, Host};
use crate::container::ps;
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::output::human;
use crate::{build, clock, image, volume};
use template::Value;

/// Arguments of `orca system df`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// Show detailed information on space usage
    #[arg(short, long)]
    verbose: bool,
    /// Format output: table, json, or a Go template
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

/// The objects that use disk space on a node.
struct Found {
    images: Vec<Image>,
    containers: Vec<Container>,
    volumes: Vec<Volume>,
    cache: Vec<BuildCacheEntry>,
}

const SUMMARY: Listing<'_> = Listing {
    kind: "*formatter.diskUsageImagesContext",
    columns: "{{.Type}}\t{{.TotalCount}}\t{{.Active}}\t{{.Size}}\t{{.Reclaimable}}",
    headers: &[("TotalCount", "TOTAL")],
};

/// Shows the disk usage of images, containers, volumes and the build cache.
pub async fn usage(host: &Host, args: UsageArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let containers = ListContainersRequest { all: true, size: true, ..Default::default() };
    let volumes = ListVolumesRequest { size: true, ..Default::default() };
    let mut containers = client.node.list_containers(containers).await?.into_inner().containers;
    // The size of a container's image is counted under images.
    containers.iter_mut().for_each(|container| container.size_root_fs = None);
    let found = Found {
        images: client.node.list_images(ListImagesRequest { all: true, reference: None }).await?.into_inner().images,
        containers,
        volumes: client.node.list_volumes(volumes).await?.into_inner().volumes,
        cache: build::cache_entries(&mut client).await?,
    };
    match (args.verbose, &args.format) {
        (false, format) => SUMMARY.print(format, &summary(&found).iter().map(Value::from).collect::<Vec<_>>()),
        (true, Format::Table) => format::write(&verbose(&found)?),
        (true, Format::Json) => format::write(&format!("{}\n", details(&found, true))),
        (true, Format::Template(text)) => {
            format::print_one(Some(text), "*formatter.diskUsageContext", &details(&found, true), String::new)
        }
        (true, Format::Columns(text)) => Err(Error::Flag {
            flag: "--format",
            value: format!("table {text}"),
            reason: "-v prints multiple tables: use json or a template without \"table\"".into(),
        }),
    }
}

fn summary(found: &Found) -> Vec<Json> {
    let row = |kind: &str, total: usize, active: usize, size: u64, free: u64| {
        let share = (free * 100).checked_div(size).unwrap_or(0);
        let reclaimable = if size == 0 { human::sum(free) } else { format!("{} ({share}%)", human::sum(free)) };
        json!({
            "Type": kind,
            "TotalCount": total.to_string(),
            "Active": active.to_string(),
            "Size": human::sum(size),
            "Reclaimable": reclaimable,
        })
    };
    let layers = Layers::of(&found.images);
    let used = found.images.iter().filter(|image| image.containers > 0).count();
    let written = |container: &&Container| container.size_rw.unwrap_or(0);
    let stopped = found.containers.iter().filter(|container| !human::is_up(container));
    let bytes = |volume: &&Volume| volume.size.unwrap_or(0);
    let unused = found.volumes.iter().filter(|volume| volume.used_by.is_empty());
    let active = found.containers.iter().filter(|container| human::is_up(container)).count();
    vec![
        row("Images", found.images.len(), used, layers.size(), layers.idle()),
        row(
            "Containers",
            found.containers.len(),
            active,
            found.containers.iter().map(|container| written(&container)).sum(),
            stopped.map(|container| written(&container)).sum(),
        ),
        row(
            "Local Volumes",
            found.volumes.len(),
            found.volumes.iter().filter(|volume| !volume.used_by.is_empty()).count(),
            found.volumes.iter().map(|volume| bytes(&volume)).sum(),
            unused.map(|volume| bytes(&volume)).sum(),
        ),
        row("Build Cache", found.cache.len(), 0, cache_size(found), cache_size(found)),
    ]
}

fn image_rows(found: &Found, now: Timestamp, whole: bool) -> Vec<Json> {
    let layers = Layers::of(&found.images);
    let row = |image: &Image| {
        let (shared, mut row) = (layers.shared(image), image::first_row(image, now, whole));
        row["SharedSize"] = human::sum(shared).into();
        row["UniqueSize"] = human::sum(image.size.saturating_sub(shared)).into();
        row
    };
    found.images.iter().map(row).collect()
}

fn volume_rows(found: &Found) -> Vec<Json> {
    let row = |volume: &Volume| {
        let mut row = volume::row(volume);
        row["Links"] = volume.used_by.len().to_string().into();
        // Volumes whose files Orca does not manage have no size.
        row["Size"] = volume.size.map_or_else(|| "N/A".into(), human::sum).into();
        row
    };
    found.volumes.iter().map(row).collect()
}

/// Returns the rows of all four tables. IDs are truncated unless `no_trunc` is set.
fn details(found: &Found, whole: bool) -> Json {
    let now = clock::now();
    json!({
        "Images": image_rows(found, now, whole),
        "Containers": found.containers.iter().map(|container| ps::row(container, now, whole)).collect::<Vec<_>>(),
        "Volumes": volume_rows(found),
        "BuildCache": cache_rows(found, now, whole),
    })
}

fn cache_size(found: &Found) -> u64 {
    found.cache.iter().map(|entry| entry.size).sum()
}

fn cache_rows(found: &Found, now: Timestamp, whole: bool) -> Vec<Json> {
    let at = |seconds: i64| Timestamp(seconds.saturating_mul(1_000_000_000));
    let length = if whole { usize::MAX } else { 12 };
    let row = |entry: &BuildCacheEntry| {
        json!({
            "ID": entry.id.chars().take(length).collect::<String>(),
            "CacheType": build::cache_kind(entry),
            "Description": entry.description,
            "Size": human::size(entry.size),
            "CreatedAt": clock::docker_time(at(entry.created_at)),
            "CreatedSince": human::ago(at(entry.created_at), now),
            "LastUsedAt": clock::docker_time(at(entry.used_at)),
            "LastUsedSince": human::ago(at(entry.used_at), now),
            "InUse": "false",
            "Shared": "false",
        })
    };
    found.cache.iter().map(row).collect()
}

fn verbose(found: &Found) -> Result<String> {
    let details = details(found, false);
    let rows = |key: &str| -> Vec<Value> {
        details[key].as_array().into_iter().flatten().map(|row| Value::row(row, BTreeMap::new())).collect()
    };
    let images = Listing {
        kind: "*formatter.imageContext",
        columns: "{{.Repository}}\t{{.Tag}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}\t{{.SharedSize}}\t{{.UniqueSize}}\t{{.Containers}}",
        headers: &[
            ("ID", "IMAGE ID"),
            ("CreatedSince", "CREATED"),
            ("SharedSize", "SHARED SIZE"),
            ("UniqueSize", "UNIQUE SIZE"),
        ],
    };
    let containers = Listing {
        kind: "*formatter.ContainerContext",
        columns: "{{.ID}}\t{{.Image}}\t{{.Command}}\t{{.LocalVolumes}}\t{{.Size}}\t{{.RunningFor}}\t{{.Status}}\t{{.Names}}",
        headers: &[("ID", "CONTAINER ID"), ("RunningFor", "CREATED")],
    };
    let volumes = Listing {
        kind: "*formatter.volumeContext",
        columns: "{{.Name}}\t{{.Links}}\t{{.Size}}",
        headers: &[("Name", "VOLUME NAME")],
    };
    let cache = Listing {
        kind: "*formatter.buildCacheContext",
        columns: "{{.ID}}\t{{.CacheType}}\t{{.Size}}\t{{.CreatedSince}}\t{{.LastUsedSince}}\t{{.Shared}}",
        headers: &[
            ("ID", "CACHE ID"),
            ("CacheType", "CACHE TYPE"),
            ("CreatedSince", "CREATED"),
            ("LastUsedSince", "LAST USED"),
        ],
    };
    let table = |listing: Listing<'_>, key: &str| listing.render(&Format::Table, &rows(key));
    Ok(format!(
        "Images space usage:\n\n{}\nContainers space usage:\n\n{}\nLocal Volumes space usage:\n\n{}\nBuild cache usage: {}\n\n{}",
        table(images, "Images")?,
        table(containers, "Containers")?,
        table(volumes, "Volumes")?,
        human::sum(cache_size(found)),
        table(cache, "BuildCache")?
    ))
}
