//! `orca search`.

use clap::Args;
use image::registry::{Found, Insecure};
use serde_json::json;
use template::Value;

use super::{direct, logged_in, parse};
use crate::error::Result;
use crate::filter::Filters;
use crate::output::format::{self, Format, Listing};

const KEYS: &[&str] = &["is-official", "stars"];
const KIND: &str = "*search.context";
const HEADERS: &[(&str, &str)] = &[("StarCount", "STARS"), ("IsOfficial", "OFFICIAL")];
const COLUMNS: &str = "{{.Name}}\t{{.Description}}\t{{.StarCount}}\t{{.IsOfficial}}";
/// Maximum length of a description in the table, in characters. Same as in Docker.
const SHOWN: usize = 45;

/// Arguments of `orca search`.
#[derive(Debug, Args)]
pub struct SearchArgs {
    /// Filter output: is-official=BOOL, stars=NUMBER
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Format output using 'table', 'json', or a Go template
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// Max number of search results
    #[arg(long, value_name = "NUMBER", default_value_t = 25, value_parser = clap::value_parser!(u64).range(1..=100))]
    limit: u64,
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Allow communication with an insecure registry (plain HTTP or an unverified certificate)
    #[arg(long)]
    insecure: bool,
    /// Search term: [REGISTRY/]TERM (default registry: Docker Hub)
    term: String,
}

/// Searches a registry for repositories and prints the results.
pub async fn search(args: SearchArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, KEYS)?;
    let reference = parse(&args.term)?;
    let insecure = args.insecure.then(|| Insecure::Host(reference.domain().to_ascii_lowercase()));
    let place = image::registry::Place { credentials: logged_in(&reference)?, reference };
    let limit = usize::try_from(args.limit).unwrap_or(usize::MAX);
    let mut found = direct(insecure.into_iter().collect()).search(&place, limit).await?;
    let official = filters.switch("is-official")?;
    let stars = filters.values("stars").filter_map(|text| text.parse::<u64>().ok()).max().unwrap_or(0);
    found.retain(|own| official.is_none_or(|wanted| own.is_official == wanted) && own.star_count >= stars);
    let values: Vec<Value> = found.iter().map(|own| value(own, args.no_trunc)).collect();
    let listing = Listing { kind: KIND, headers: HEADERS, columns: COLUMNS };
    listing.print(&args.format.map_or_else(|| format::configured(None), Ok)?, &values)
}

fn value(own: &Found, whole: bool) -> Value {
    let text = own.description.replace(['\n', '\r'], " ");
    let is_long = !whole && text.chars().count() > SHOWN;
    let description = if is_long { text.chars().take(SHOWN - 1).chain(['…']).collect() } else { text };
    Value::from(&json!({
        "Name": own.name,
        "Description": description,
        "StarCount": own.star_count.to_string(),
        "IsOfficial": if own.is_official { "[OK]" } else { "" },
    }))
}
