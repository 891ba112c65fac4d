//! `orca search`.

use clap::Args;
use client::images::SearchFilter;
use docker_types::filters::Filters;
use registry::{InsecureRegistry, SearchResult};
use serde_json::json;
use template::Value;

use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::registry::{direct_client, lookup_credentials, parse};

const KIND: &str = "*search.context";

const HEADERS: &[(&str, &str)] = &[("StarCount", "STARS"), ("IsOfficial", "OFFICIAL")];

const COLUMNS: &str = "{{.Name}}\t{{.Description}}\t{{.StarCount}}\t{{.IsOfficial}}";

/// Maximum length of a description in the table, in characters. Same as in Docker.
const DESCRIPTION_MAX: usize = 45;

/// Arguments of `orca search`.
#[derive(Debug, Args)]
pub struct SearchArgs {
    /// Filter output: is-official=BOOL, stars=NUMBER
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    /// Format output using 'table', 'json', or a Go template
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
    /// Show at most this many results
    #[arg(long, value_name = "NUMBER", default_value_t = 25, value_parser = clap::value_parser!(u64).range(1..=100))]
    limit: u64,
    /// Show values in full
    #[arg(long)]
    no_trunc: bool,
    /// Accept a registry with plain HTTP or an unverified certificate
    #[arg(long)]
    insecure: bool,
    /// Search term: [REGISTRY/]TERM (default registry: Docker Hub)
    term: String,
}

/// Searches a registry for repositories and prints the results.
pub async fn search(args: SearchArgs) -> Result<()> {
    let filter = SearchFilter::new(&Filters::parse(&args.filter, SearchFilter::KEYS)?)?;
    let reference = parse(&args.term)?;
    let insecure = args.insecure.then(|| InsecureRegistry::Host(reference.domain().to_ascii_lowercase()));
    let location = registry::RemoteRef { credentials: lookup_credentials(&reference)?, reference };
    let limit = usize::try_from(args.limit).unwrap_or(usize::MAX);
    let mut found = direct_client(insecure.into_iter().collect()).search(&location, limit).await?;
    found.retain(|repository| filter.matches(repository.is_official, repository.star_count));
    let values: Vec<Value> = found.iter().map(|repository| row(repository, args.no_trunc)).collect();
    let listing = Listing { kind: KIND, headers: HEADERS, columns: COLUMNS };
    listing.print(&args.format.map_or_else(|| format::from_config(None), Ok)?, &values)
}

fn row(repository: &SearchResult, no_trunc: bool) -> Value {
    let text = repository.description.replace(['\n', '\r'], " ");
    let is_long = !no_trunc && text.chars().count() > DESCRIPTION_MAX;
    let description = if is_long { text.chars().take(DESCRIPTION_MAX - 1).chain(['…']).collect() } else { text };
    Value::from(&json!({
        "Name": repository.name,
        "Description": description,
        "StarCount": repository.star_count.to_string(),
        "IsOfficial": if repository.is_official { "[OK]" } else { "" },
    }))
}
