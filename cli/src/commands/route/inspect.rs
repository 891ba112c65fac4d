//! `orca route inspect`.

use client::routes::{RouteStatus, RouteTable};
use model::{RouteSpec, Timestamp};
use serde_json::{Value as Json, json};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, options};

/// Arguments of `orca route inspect`.
#[derive(Debug, clap::Args)]
pub struct InspectArgs {
    /// Format output using 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Routes to inspect, each as HOST[/PATH] or as its URL
    #[arg(required = true)]
    routes: Vec<String>,
}

/// Prints a JSON array with one object per route.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let client = Client::connect(host).await?;
    let table = super::table::fetch(&client).await?;
    format::print_all(args.format.as_deref(), &args.routes, async |given| {
        let name = RouteSpec::named(given).name();
        let mut routes = table.routes.iter().filter(|route| route.spec.name() == name || route.url == name);
        let route = routes.next().ok_or_else(|| Error::NotFound { kind: "route", name: given.to_owned() })?;
        for other in routes {
            options::warn(&format!(
                "service {} also has {name}; `orca route ls` says which one serves it",
                other.service
            ));
        }
        Ok(describe(&table, route))
    })
    .await
}

fn describe(table: &RouteTable, route: &RouteStatus) -> Json {
    let time = |at: Timestamp| at.is_set().then(|| at.to_rfc3339_trimmed());
    let backends = route.backends.iter().map(|it| json!({ "Task": it.task, "Node": it.node, "Ready": it.ready }));
    let failures = table.failures.iter().map(|it| json!({ "Node": it.node, "Error": it.reason }));
    let tls_nodes = route.tls_nodes.iter().map(|it| json!({ "Node": it.node, "Ready": it.ready }));
    let certificate = route.certificate.as_ref().map(|it| {
        json!({
            "Source": it.source.to_string(),
            "Issuer": it.issuer,
            "ExpiresAt": time(it.expires_at),
            "Error": it.error,
            "NextAttempt": time(it.next_attempt),
        })
    });

    json!({
        "Name": route.spec.name(),
        "URL": route.url,
        "Service": route.service,
        "Stack": route.stack,
        "Spec": docker_types::convert::route(&route.spec),
        "Backends": Vec::from_iter(backends),
        "Maintenance": route.maintenance.as_ref().map(|it| json!({ "Allow": it.allow })),
        "Certificate": certificate,
        "TLSNodes": Vec::from_iter(tls_nodes),
        "Proxy": {
            "Trusted": table.edge.trusted_proxies,
            "ProtocolFrom": table.edge.protocol_sources,
            "DefaultHost": table.edge.default_host,
            "StopDelay": table.edge.stop_delay.as_nanos() as u64,
        },
        "ProxyErrors": Vec::from_iter(failures),
    })
}
