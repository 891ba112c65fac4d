//! The `orca system df` command.

use std::collections::BTreeMap;

use api::image::BuildCacheEntry;
use api::node::{
    Container, GetDiskUsageRequest, GetDiskUsageResponse, Image, ListContainersRequest, ListImagesRequest,
    ListVolumesRequest, Volume,
};
use clap::Args;
use client::disk_usage;
use client::layers::Layers;
use docker_types::types::UsageTotals;
use model::Timestamp;
use serde_json::{Value as Json, json};
use template::Value;
use tonic::Code;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::commands::container::ps;
use crate::commands::{build, image, volume};
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::output::human;

/// Arguments of `orca system df`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// List the disk usage of each object
    #[arg(short, long)]
    verbose: bool,
    /// Format output: table, json, or a Go template
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

/// The objects that use disk space on a node.
struct DiskUsage {
    images: Vec<Image>,
    containers: Vec<Container>,
    volumes: Vec<Volume>,
    cache: Vec<BuildCacheEntry>,
    /// Everything on the disk of the data directory.
    disk: Vec<Json>,
}

const SUMMARY: Listing<'_> = Listing {
    kind: "*formatter.diskUsageImagesContext",
    columns: "{{.Type}}\t{{.TotalCount}}\t{{.Active}}\t{{.Size}}\t{{.Reclaimable}}",
    headers: &[("TotalCount", "TOTAL")],
};

const DISK: Listing<'_> = Listing {
    kind: "*formatter.diskUsageImagesContext",
    columns: "{{.Use}}\t{{.Size}}\t{{.Remedy}}",
    headers: &[("Use", "ON DISK"), ("Remedy", "TO FREE IT")],
};

/// Shows the disk usage of images, containers, volumes and the build cache, and then of the whole disk.
pub async fn usage(host: &DaemonTarget, args: UsageArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let containers = ListContainersRequest { all: true, size: true, ..Default::default() };
    let volumes = ListVolumesRequest { size: true, ..Default::default() };
    let mut containers = client.node.containers(containers).await?;

    // Exclude the image from each container's size, because images are counted separately.
    containers.iter_mut().for_each(|container| container.size_root_fs = None);
    let disk_usage = DiskUsage {
        images: client.node.list_images(ListImagesRequest { all: true, reference: None }).await?.into_inner().images,
        containers,
        volumes: client.node.list_volumes(volumes).await?.into_inner().volumes,
        cache: build::cache_entries(&mut client).await?,
        disk: disk_rows(&mut client, &args).await?,
    };

    print_objects(&disk_usage, &args)?;
    if matches!(args.format, Format::Table) && !disk_usage.disk.is_empty() {
        let rows = Vec::from_iter(disk_usage.disk.iter().map(Value::from));
        format::write(&format!("\n{}", DISK.render(&Format::Table, &rows)?))?;
    }
    Ok(())
}

/// Returns the uses of the disk. There are none where the output must be Docker's, or the user cannot read them.
async fn disk_rows(client: &mut Client, args: &UsageArgs) -> Result<Vec<Json>> {
    if crate::compat::runs_as_docker() || !(args.verbose || matches!(args.format, Format::Table)) {
        return Ok(Vec::new());
    }

    let GetDiskUsageResponse { uses, free } = match client.node.get_disk_usage(GetDiskUsageRequest {}).await {
        Err(status) if status.code() == Code::PermissionDenied => return Ok(Vec::new()),
        response => response?.into_inner(),
    };
    let row = |name: &str, bytes: u64, remedy: &str| json!({ "Use": name, "Size": human::total_size(bytes), "Bytes": bytes, "Remedy": remedy });
    Ok(uses.iter().map(|it| row(&it.name, it.size, &it.remedy)).chain([row("free", free, "")]).collect())
}

fn print_objects(disk_usage: &DiskUsage, args: &UsageArgs) -> Result<()> {
    match (args.verbose, &args.format) {
        (false, format) => SUMMARY.print(format, &summary(disk_usage).iter().map(Value::from).collect::<Vec<_>>()),
        (true, Format::Table) => format::write(&verbose(disk_usage)?),
        (true, Format::Json) => format::write(&format!("{}\n", details(disk_usage, true))),
        (true, Format::Template(text)) => {
            format::print_one(Some(text), "*formatter.diskUsageContext", &details(disk_usage, true), String::new)
        }
        (true, Format::Columns(text)) => Err(Error::Flag {
            flag: "--format",
            value: format!("table {text}"),
            reason: "-v prints multiple tables: use json or a template without \"table\"".into(),
        }),
    }
}

fn summary(disk_usage: &DiskUsage) -> Vec<Json> {
    let row = |kind: &str, totals: UsageTotals| {
        let UsageTotals { total_count: total, active_count: active, total_size: size, reclaimable: free } = totals;
        let percent = (free * 100).checked_div(size).unwrap_or(0);
        let reclaimable =
            if size == 0 { human::total_size(free) } else { format!("{} ({percent}%)", human::total_size(free)) };
        json!({
            "Type": kind,
            "TotalCount": total.to_string(),
            "Active": active.to_string(),
            "Size": human::total_size(size),
            "Reclaimable": reclaimable,
        })
    };

    vec![
        row("Images", disk_usage::images(&disk_usage.images)),
        row("Containers", disk_usage::containers(&disk_usage.containers)),
        row("Local Volumes", disk_usage::volumes(&disk_usage.volumes)),
        row("Build Cache", disk_usage::build_cache(&disk_usage.cache)),
    ]
}

fn image_rows(disk_usage: &DiskUsage, now: Timestamp, no_trunc: bool) -> Vec<Json> {
    let layers = Layers::from_images(&disk_usage.images);
    let row = |image: &Image| {
        let shared = layers.shared_size(image);
        let mut row = image::first_row(image, now, no_trunc);
        row["SharedSize"] = human::total_size(shared).into();
        row["UniqueSize"] = human::total_size(image.size.saturating_sub(shared)).into();
        row
    };
    disk_usage.images.iter().map(row).collect()
}

fn volume_rows(disk_usage: &DiskUsage) -> Vec<Json> {
    let row = |volume: &Volume| {
        let mut row = volume::row(volume);
        row["Links"] = volume.used_by.len().to_string().into();
        // Volumes whose files Orca does not manage have no size.
        row["Size"] = volume.size.map_or_else(|| "N/A".into(), human::total_size).into();
        row
    };
    disk_usage.volumes.iter().map(row).collect()
}

/// Returns the rows of all tables. IDs are truncated unless `no_trunc` is set.
fn details(disk_usage: &DiskUsage, no_trunc: bool) -> Json {
    let now = clock::now();
    let mut details = json!({
        "Images": image_rows(disk_usage, now, no_trunc),
        "Containers": disk_usage.containers.iter().map(|container| ps::row(container, now, no_trunc)).collect::<Vec<_>>(),
        "Volumes": volume_rows(disk_usage),
        "BuildCache": cache_rows(disk_usage, now, no_trunc),
    });

    if !disk_usage.disk.is_empty() {
        details["Disk"] = disk_usage.disk.clone().into();
    }
    details
}

fn cache_rows(disk_usage: &DiskUsage, now: Timestamp, no_trunc: bool) -> Vec<Json> {
    let at = |seconds: i64| Timestamp(seconds.saturating_mul(1_000_000_000));
    let length = if no_trunc { usize::MAX } else { 12 };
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
    disk_usage.cache.iter().map(row).collect()
}

fn verbose(disk_usage: &DiskUsage) -> Result<String> {
    let details = details(disk_usage, false);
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
        human::total_size(disk_usage::build_cache(&disk_usage.cache).total_size),
        table(cache, "BuildCache")?
    ))
}
