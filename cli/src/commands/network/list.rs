//! `orca network ls`.

use api::network::{InspectRequest, Network};
use api::types::{LocalNetwork, ServiceEndpoint};
use client::networks::{self, NetworkFilter};
use docker_types::convert::{has_ip_family, network_scope};
use docker_types::filters::Filters;
use model::Timestamp;
use serde_json::{Value, json};
use template::Value as Row;
use tonic::Code;

use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::docker_config::listing_format;
use crate::error::Result;
use crate::output::format::{self, Format, Listing, natural_key};

/// Arguments of `orca network ls`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter output: driver=, id=, name=, label=, scope=, type=custom|builtin, dangling=true|false
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Show values in full
    #[arg(long)]
    no_trunc: bool,
    /// Print only network IDs
    #[arg(short, long)]
    quiet: bool,
    /// Also show the number of containers on this node, the serving tasks on all nodes, the state version, and VIPs
    #[arg(short, long)]
    verbose: bool,
    /// Format output using 'table', 'json', a Go template, or 'table TEMPLATE' to add headers
    #[arg(long, value_parser = format::parse)]
    format: Option<Format>,
}

/// Lists networks, sorted by name.
pub async fn list(host: &DaemonTarget, args: Args) -> Result<()> {
    let filter = NetworkFilter::new(Filters::parse(&args.filter, NetworkFilter::KEYS)?)?;
    let format = listing_format(args.format, args.quiet || args.verbose, |config| &config.networks_format)?;
    let mut client = Client::connect_or_start(host).await?;
    let mut networks = networks::list(&mut client, super::warn).await?;
    networks.sort_by(|a, b| natural_key(networks::name(a)).cmp(&natural_key(networks::name(b))));
    networks.retain(|network| filter.matches(network));

    if args.verbose {
        for network in networks.iter_mut().filter(|network| network.stack.is_some()) {
            find_services(&mut client, network).await?;
        }
    }

    let length = if args.no_trunc { usize::MAX } else { 12 };
    let id = |network: &LocalNetwork| network.id.chars().take(length).collect::<String>();
    let local = || networks.iter().filter_map(|network| Some((network, network.network.as_ref()?)));
    let rows: Vec<Row> = local()
        .map(|(network, local)| {
            let labels = local.labels.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
            let mut row = row(network, local, id(local));
            if args.verbose {
                add_summary(&mut row, network);
            }
            Row::row(&row, labels)
        })
        .collect();

    let listing = if args.verbose { VERBOSE } else { LISTING };
    listing.print(&format.with_quiet(args.quiet, "{{.ID}}"), &rows)
}

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.networkContext",
    columns: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
    headers: &[("ID", "NETWORK ID")],
};

const VERBOSE: Listing<'_> = Listing {
    columns: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}\t{{.Attachments}}\t{{.Backends}}\t{{.Version}}\t{{.VIPs}}",
    ..LISTING
};

/// Fetches the services of a network. This needs a separate request, because a node reports services only when a single
/// network is inspected.
async fn find_services(client: &mut Client, network: &mut Network) -> Result<()> {
    let request = InspectRequest { network: networks::id(network).to_owned() };
    match client.networks.inspect_network(request).await {
        Ok(reply) => network.services = reply.into_inner().services,
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) => return Err(status.into()),
    }
    Ok(networks::add_services(client, network).await?)
}

/// Adds the `--verbose` columns, which summarize the output of `inspect --verbose`.
fn add_summary(row: &mut Value, network: &Network) {
    let backends = || network.services.iter().flat_map(|service| &service.backends);
    let vips = |service: &ServiceEndpoint| {
        let on = service.networks.iter().find(|on| on.network == networks::id(network) && !on.vips.is_empty())?;
        Some(format!("{}={}", service.name, on.vips.join(",")))
    };
    let mut vips: Vec<String> = network.services.iter().filter_map(vips).collect();
    vips.sort();

    let version = network.services.iter().map(|service| service.version).max();
    row["Attachments"] = json!(network.endpoints.len().to_string());
    row["Backends"] =
        json!(format!("{}/{}", backends().filter(|backend| backend.is_serving).count(), backends().count()));
    row["VIPs"] = json!(vips.join(" "));
    row["Version"] = json!(version.map(|version| version.to_string()).unwrap_or_default());
}

fn row(network: &Network, local: &LocalNetwork, id: String) -> Value {
    let labels: Vec<String> = local.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    json!({
        "CreatedAt": clock::docker_time(Timestamp(local.created_at)),
        "Driver": network.driver,
        "ID": id,
        "IPv4": has_ip_family(local, false).to_string(),
        "IPv6": has_ip_family(local, true).to_string(),
        "Internal": local.internal.to_string(),
        "Labels": labels.join(","),
        "Name": local.name,
        "Scope": network_scope(network),
    })
}
