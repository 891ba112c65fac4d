//! `orca route ls`.

use client::routes::RouteStatus;
use docker_types::filters::Filters;
use model::{CertificateStatus, Timestamp};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::{human, options};

/// Arguments of `orca route ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List only matching routes: host=, service=, stack=
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
    /// Only display the host and path of each route
    #[arg(short, long)]
    quiet: bool,
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.routeContext",
    columns: "{{.URL}}\t{{.Service}}\t{{.Target}}\t{{.Backends}}\t{{.Certificate}}\t{{.Expires}}",
    headers: &[("URL", "URL")],
};

/// Prints the routes, and warns about the certificates and proxies that have failed.
pub async fn list(host: &DaemonTarget, args: ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["host", "service", "stack"])?;
    let client = Client::connect(host).await?;
    let mut table = super::table::fetch(&client).await?;
    table.routes.retain(|route| {
        filters.matches("host", &route.spec.host)
            && filters.any("service", |name| name == route.service)
            && filters.any("stack", |name| name == route.stack)
    });
    if args.quiet {
        // A script may request each name, and a route that denies every client serves none.
        let mut served = table.routes.iter().filter(|route| !route.spec.is_closed());
        return served.try_for_each(|route| format::write(&format!("{}\n", route.spec.name())));
    }

    let now = clock::now();
    LISTING.print(&args.format, &table.routes.iter().map(|route| row(route, now)).collect::<Vec<_>>())?;
    table.problems().iter().for_each(|problem| options::warn(&format!("the {problem}")));
    Ok(())
}

fn row(route: &RouteStatus, now: Timestamp) -> Value {
    let spec = &route.spec;
    let certificate = route.certificate.as_ref();
    let (target, backends) = match &spec.redirect {
        Some(url) => (url.clone(), "-".to_owned()),
        None => (spec.target.to_string(), format!("{}/{}", route.ready_backends(), route.backends.len())),
    };
    let expires_at = certificate.map(|it| it.expires_at).filter(|at| at.is_set());
    let row = json!({
        "Name": spec.name(),
        "URL": route.url,
        "Host": spec.host,
        "Path": spec.path,
        "Service": route.service,
        "Stack": route.stack,
        "Target": target,
        "Backends": backends,
        "Certificate": certificate.map_or_else(|| "none".to_owned(), |it| it.source.to_string()),
        "Expires": certificate.map_or_else(|| "-".to_owned(), |it| expiry(it, now)),
        "ExpiresAt": expires_at.map(|at| at.to_rfc3339_trimmed()).unwrap_or_default(),
        "Error": certificate.map_or("", |it| it.error.as_str()),
    });
    Value::row(&row, Default::default())
}

fn expiry(status: &CertificateStatus, now: Timestamp) -> String {
    match status.expires_at {
        at if !at.is_set() && status.error.is_empty() => "pending".to_owned(),
        at if !at.is_set() => "failed".to_owned(),
        at if at <= now => format!("expired {}", human::ago(at, now).to_lowercase()),
        at => match at.since(now).as_secs() / (24 * 3600) {
            0 | 1 => format!("in {}", human::duration(at.since(now)).to_lowercase()),
            days => format!("in {days} days"),
        },
    }
}
