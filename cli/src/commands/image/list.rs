//! The `orca images` command.

use api::node::{Image, ListImagesRequest};
use clap::{Args, Subcommand};
use client::images::{FILTERS, select};
use docker_types::filters::Filters;
use model::Timestamp;
use model::glob;
use serde_json::{Value as Json, json};
use template::Value;

use super::ImageCommand;
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::human;

/// Arguments of `orca images`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Show digests
    #[arg(long)]
    digests: bool,
    /// List only matching images, such as dangling=true or reference=PATTERN
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Print only image IDs
    #[arg(short, long)]
    quiet: bool,
    /// Show values in full
    #[arg(long)]
    no_trunc: bool,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// Only show images with this name or that match this pattern
    reference: Option<String>,
}

const HEADERS: &[(&str, &str)] = &[("ID", "IMAGE ID"), ("CreatedSince", "CREATED")];

const KIND: &str = "*formatter.imageContext";

const PLAIN: &str = "{{.Repository}}\t{{.Tag}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}";

const DIGESTS: &str = "{{.Repository}}\t{{.Tag}}\t{{.Digest}}\t{{.ID}}\t{{.CreatedSince}}\t{{.Size}}";

struct Row<'a> {
    image: &'a Image,
    repository: String,
    tag: String,
    digest: String,
}

/// Lists images, with one row per name.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, FILTERS)?;
    let format = listing_format(args.format, args.quiet, |config| &config.images_format)?;
    let now = clock::now();
    let mut client = Client::connect(host).await?;
    let is_pattern = args.reference.as_deref().is_some_and(|text| text.contains(['*', '?', '[']));
    let (reference, pattern) = if is_pattern { (None, args.reference) } else { (args.reference, None) };
    let subcommand = reference.clone().filter(|name| ImageCommand::has_subcommand(name));
    // The daemon returns all names of a matching image.
    let name = reference.as_deref().and_then(|text| text.parse::<oci::Reference>().ok());
    let request = ListImagesRequest { all: true, reference };
    let mut images = client.node.list_images(request).await?.into_inner().images;
    images.sort_by_key(|image| std::cmp::Reverse(image.created_at));

    let images = select(images, &filters, now)?;
    // Split rows by digest only if digests are shown, because one tag can have several digests.
    let with_digests = args.digests || format.mentions(".Digest");
    let mut rows: Vec<Row<'_>> = images.iter().flat_map(|image| rows(image, with_digests)).collect();
    rows.retain(|row| matches_name(row, pattern.as_deref(), &filters));
    if let Some(name) = name {
        rows.retain(|row| row.repository == name.familiar_name() && name.tag().is_none_or(|tag| tag == row.tag));
    }
    if let Some(subcommand) = subcommand.filter(|_| rows.is_empty()) {
        eprintln!("No images found matching {subcommand:?}: did you mean \"image {subcommand}\"?");
    }

    let values: Vec<Value> = rows.iter().map(|row| Value::from(&describe(row, now, args.no_trunc))).collect();
    if args.quiet && format == Format::Table {
        let mut ids: Vec<String> = rows.iter().map(|row| human::display_id(&row.image.id, args.no_trunc)).collect();
        ids.dedup();
        return format::write(&ids.into_iter().map(|id| id + "\n").collect::<String>());
    }

    let columns = if args.digests { DIGESTS } else { PLAIN };
    let format = match format {
        Format::Columns(text) if args.digests && !text.contains(".Digest") => Format::Columns(text + "\t{{.Digest}}"),
        format => format,
    };
    Listing { kind: KIND, headers: HEADERS, columns }.print(&format, &values)
}

fn matches_name(row: &Row<'_>, pattern: Option<&str>, filters: &Filters) -> bool {
    let full = format!("{}:{}", row.repository, row.tag);
    let is_match = |pattern: &str| glob::is_match(pattern, &row.repository) || glob::is_match(pattern, &full);
    pattern.is_none_or(is_match) && filters.any("reference", is_match)
}

fn rows(image: &Image, with_digests: bool) -> Vec<Row<'_>> {
    const NONE: &str = "<none>";
    let row = |repository: &str, tag: &str, digest: &str| Row {
        image,
        repository: repository.into(),
        tag: tag.into(),
        digest: digest.into(),
    };

    let digests: Vec<(&str, &str)> = image.digests.iter().filter_map(|own| own.split_once('@')).collect();
    let mut rows = Vec::new();
    for reference in &image.references {
        // A colon before the last slash belongs to a registry's port.
        let split = reference.rfind(':').filter(|at| !reference[*at..].contains('/'));
        let (repository, tag) = split.map_or((reference.as_str(), NONE), |at| (&reference[..at], &reference[at + 1..]));
        let own: Vec<&str> =
            digests.iter().filter(|(name, _)| *name == repository).map(|(_, digest)| *digest).collect();
        if own.is_empty() || !with_digests {
            rows.push(row(repository, tag, NONE));
        } else {
            rows.extend(own.into_iter().map(|digest| row(repository, tag, digest)));
        }
    }

    let is_tagged = |name: &str| rows.iter().any(|row: &Row<'_>| row.repository == name);
    let untagged: Vec<(&str, &str)> = digests.into_iter().filter(|(name, _)| !is_tagged(name)).collect();
    rows.extend(untagged.into_iter().map(|(name, digest)| row(name, NONE, if with_digests { digest } else { NONE })));
    if rows.is_empty() { vec![row(NONE, NONE, NONE)] } else { rows }
}

/// Returns the first row that `orca images` would show for an image. With `full`, the ID is not truncated.
pub fn first_row(image: &Image, now: Timestamp, full: bool) -> Json {
    rows(image, false).first().map_or(Json::Null, |row| describe(row, now, full))
}

/// Returns the fields that Docker's `images --format` provides for one row.
fn describe(row: &Row<'_>, now: Timestamp, full: bool) -> Json {
    let created = Timestamp(row.image.created_at);
    json!({
        "Containers": row.image.containers.to_string(),
        "CreatedAt": clock::docker_time(created),
        "CreatedSince": human::ago(created, now),
        "Digest": row.digest,
        "ID": human::display_id(&row.image.id, full),
        "Repository": row.repository,
        "SharedSize": "N/A",
        "Size": human::size(row.image.size),
        "Tag": row.tag,
        "UniqueSize": "N/A",
        "VirtualSize": human::total_size(row.image.size),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image() -> Image {
        Image {
            id: "sha256:0123456789abcdef".into(),
            references: vec!["box:1".into(), "localhost:5000/box:2".into()],
            digests: vec!["localhost:5000/box@sha256:aa".into(), "other@sha256:bb".into()],
            config_json: r#"{"config":{"Labels":{"a":"b"}}}"#.into(),
            ..Default::default()
        }
    }

    #[test]
    fn lists_one_row_per_name() {
        let image = image();
        let names = |digests| {
            let rows = rows(&image, digests).into_iter();
            rows.map(|row| format!("{} {} {}", row.repository, row.tag, row.digest)).collect::<Vec<_>>()
        };
        assert_eq!(names(false), ["box 1 <none>", "localhost:5000/box 2 <none>", "other <none> <none>"]);
        assert_eq!(names(true)[1..], ["localhost:5000/box 2 sha256:aa", "other <none> sha256:bb"]);
        assert_eq!(rows(&Image::default(), false)[0].repository, "<none>");
    }

    #[test]
    fn filters_select_images() {
        let is_match = |pairs: &[&str]| {
            let pairs: Vec<String> = pairs.iter().map(|pair| (*pair).to_owned()).collect();
            let filters = Filters::parse(&pairs, FILTERS).unwrap();
            let chosen = select(vec![image()], &filters, Timestamp(10)).unwrap();
            chosen.iter().flat_map(|image| rows(image, false)).filter(|row| matches_name(row, None, &filters)).count()
        };
        assert_eq!(is_match(&[]), 3);
        assert_eq!(is_match(&["dangling=true"]), 0);
        assert_eq!(is_match(&["label=a=b"]), 3);
        assert_eq!(is_match(&["label=c"]), 0);
        assert_eq!(is_match(&["reference=box:*"]), 1);
        assert_eq!(is_match(&["reference=localhost:5000/*"]), 1);
        assert_eq!((is_match(&["before=box:1"]), is_match(&["until=5", "until=1"])), (0, 3));
    }
}
