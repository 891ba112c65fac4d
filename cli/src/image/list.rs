//! The `orca images` command.

use std::collections::BTreeMap;

use api::node::{Image, ListImagesRequest};
use clap::{Args, Subcommand};
use model::Timestamp;
use serde_json::{Value as Json, json};

use crate::client::{Client, Host};
use crate::clock;
use crate::docker_config::listing_format;
use crate::error::{Error, Result};
use crate::filter::{Filters, glob};
use crate::management::ImageVerb;
use crate::output::format::{self, Format, Listing};
use crate::output::human;
use template::Value;

/// Arguments of `orca images`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Show digests
    #[arg(long)]
    digests: bool,
    /// Filter output based on conditions provided, such as dangling=true or reference=PATTERN
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Only show image IDs
    #[arg(short, long)]
    quiet: bool,
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// Only show images with this name or that match this pattern
    reference: Option<String>,
}

const KEYS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];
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
pub async fn list(host: &Host, args: ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, KEYS)?;
    let format = listing_format(args.format, args.quiet, |config| &config.images_format)?;
    let now = clock::now();
    let mut client = Client::connect(host).await?;
    let is_pattern = args.reference.as_deref().is_some_and(|text| text.contains(['*', '?', '[']));
    let (reference, pattern) = if is_pattern { (None, args.reference) } else { (args.reference, None) };
    let verb = reference.clone().filter(|word| ImageVerb::has_subcommand(word));
    let request = ListImagesRequest { all: true, reference };
    let mut images = client.node.list_images(request).await?.into_inner().images;
    images.sort_by_key(|image| std::cmp::Reverse(image.created_at));
    let images = select(images, &filters, now)?;
    // Split rows by digest only if digests are shown, because one tag can have several digests.
    let with_digests = args.digests || format.mentions(".Digest");
    let mut rows: Vec<Row<'_>> = images.iter().flat_map(|image| rows(image, with_digests)).collect();
    rows.retain(|row| fits_name(row, pattern.as_deref(), &filters));
    if let Some(verb) = verb.filter(|_| rows.is_empty()) {
        eprintln!("No images found matching {verb:?}: did you mean \"orca image {verb}\"?");
    }
    let values: Vec<Value> = rows.iter().map(|row| Value::from(&describe(row, now, args.no_trunc))).collect();
    if args.quiet && format == Format::Table {
        let mut ids: Vec<String> = rows.iter().map(|row| short(&row.image.id, args.no_trunc)).collect();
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

/// Applies the filters that do not depend on image names.
fn select(images: Vec<Image>, filters: &Filters, now: Timestamp) -> Result<Vec<Image>> {
    let dangling = filters.switch("dangling")?;
    let until = filters.values("until").map(|text| {
        let refuse = |reason| Error::Flag { flag: "--filter", value: format!("until={text}"), reason };
        clock::parse(text, now).map(|at| at.0).map_err(refuse)
    });
    // If several times are given, all of them apply.
    let before = filters.values("before").map(|name| moment(&images, name)).chain(until).collect::<Result<Vec<_>>>()?;
    let since = filters.values("since").map(|name| moment(&images, name)).collect::<Result<Vec<_>>>()?;
    let fits = |image: &Image| {
        let is_named = !image.references.is_empty();
        // An image that is known only by digest matches both `dangling=true` and `dangling=false`.
        dangling.is_none_or(|wanted| if wanted { !is_named } else { is_named || !image.digests.is_empty() })
            && before.iter().all(|moment| image.created_at < *moment)
            && since.iter().all(|moment| image.created_at > *moment)
            && filters.fits_labels(&labels(image))
    };
    Ok(images.into_iter().filter(fits).collect())
}

/// Returns the creation time of the image named in a `before` or `since` filter.
fn moment(images: &[Image], name: &str) -> Result<i64> {
    let tagged = format!("{name}:latest");
    let bare = name.trim_start_matches("sha256:");
    let fits = |image: &&Image| {
        image.references.iter().chain(&image.digests).any(|own| own == name || *own == tagged)
            || (!bare.is_empty() && image.id.trim_start_matches("sha256:").starts_with(bare))
    };
    match images.iter().find(fits) {
        Some(image) => Ok(image.created_at),
        None => Err(Error::NotFound { kind: "image", name: name.to_owned() }),
    }
}

fn fits_name(row: &Row<'_>, pattern: Option<&str>, filters: &Filters) -> bool {
    let whole = format!("{}:{}", row.repository, row.tag);
    let fits = |pattern: &str| glob(pattern, &row.repository) || glob(pattern, &whole);
    pattern.is_none_or(fits) && filters.any("reference", fits)
}

fn labels(image: &Image) -> BTreeMap<String, String> {
    let document: Json = serde_json::from_str(&image.config_json).unwrap_or_default();
    let labels = document.pointer("/config/Labels").cloned().unwrap_or_default();
    serde_json::from_value(labels).unwrap_or_default()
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

fn short(id: &str, whole: bool) -> String {
    if whole { id.into() } else { id.trim_start_matches("sha256:").chars().take(12).collect() }
}

/// Returns the table row for the first name of an image.
pub fn first_row(image: &Image, now: Timestamp, whole: bool) -> Json {
    rows(image, false).first().map_or(Json::Null, |row| describe(row, now, whole))
}

/// Returns the fields that Docker's `images --format` provides for one row.
fn describe(row: &Row<'_>, now: Timestamp, whole: bool) -> Json {
    let created = Timestamp(row.image.created_at);
    json!({
        "Containers": row.image.containers.to_string(),
        "CreatedAt": clock::docker_time(created),
        "CreatedSince": human::ago(created, now),
        "Digest": row.digest,
        "ID": short(&row.image.id, whole),
        "Repository": row.repository,
        "SharedSize": "N/A",
        "Size": human::size(row.image.size),
        "Tag": row.tag,
        "UniqueSize": "N/A",
        "VirtualSize": human::sum(row.image.size),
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
    fn a_row_for_each_name() {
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
    fn filters_of_images() {
        let fits = |pairs: &[&str]| {
            let pairs: Vec<String> = pairs.iter().map(|pair| (*pair).to_owned()).collect();
            let filters = Filters::parse(&pairs, KEYS).unwrap();
            let chosen = select(vec![image()], &filters, Timestamp(10)).unwrap();
            chosen.iter().flat_map(|image| rows(image, false)).filter(|row| fits_name(row, None, &filters)).count()
        };
        assert_eq!(fits(&[]), 3);
        assert_eq!(fits(&["dangling=true"]), 0);
        assert_eq!(fits(&["label=a=b"]), 3);
        assert_eq!(fits(&["label=c"]), 0);
        assert_eq!(fits(&["reference=box:*"]), 1);
        assert_eq!(fits(&["reference=localhost:5000/*"]), 1);
        assert_eq!((fits(&["before=box:1"]), fits(&["until=5", "until=1"])), (0, 3));
    }
}
