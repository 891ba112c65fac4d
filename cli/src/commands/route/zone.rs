//! `orca route zone`: the DNS zones whose hosts get their certificates with the DNS-01 challenge.

use std::path::PathBuf;
use std::time::Duration;

use api::control::{DnsZone, UpdateDnsZoneRequest};
use serde_json::json;
use template::Value;

use crate::client::{Client, DaemonTarget};
use crate::commands::secret;
use crate::error::Result;
use crate::output::format::{self, Format, Listing};
use crate::output::options;

/// Manage the DNS zones for wildcard certificates and private hosts
#[derive(Debug, clap::Subcommand)]
pub enum ZoneCommand {
    /// List zones
    #[command(alias = "list")]
    Ls {
        /// Format output: table, json, a Go template, or "table TEMPLATE" for a template with column headers
        #[arg(long, default_value = "table", value_parser = format::parse)]
        format: Format,
    },
    /// Remove a zone and its credentials
    #[command(alias = "remove")]
    Rm {
        /// Name of the zone
        domain: String,
    },
    /// Add a zone, or replace all of its settings
    Set(SetArgs),
}

/// Arguments of `orca route zone set`.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// File with the TSIG key as ALGORITHM:NAME:SECRET, or with NAME=VALUE lines for the hook ("-" for STDIN)
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// Additional time to wait after the name servers have a record
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = model::duration::parse)]
    delay: Duration,
    /// Domain to which CNAME records lead the challenges, and in which the TXT records are created
    #[arg(long, value_name = "DOMAIN")]
    delegate: Option<String>,
    /// Program on every manager that adds and removes records, as for lego's exec provider
    #[arg(long, value_name = "PATH", conflicts_with = "server")]
    hook: Option<String>,
    /// Resolver that finds the zone's name servers (default: those of the manager's host)
    #[arg(long, value_name = "HOST[:PORT]")]
    resolver: Vec<String>,
    /// Name server that accepts dynamic updates (RFC 2136)
    #[arg(long, value_name = "HOST[:PORT]", required_unless_present = "hook", requires = "credentials")]
    server: Option<String>,
    /// Longest time to wait until the name servers have a record (0s skips the check)
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = model::duration::parse)]
    timeout: Duration,
    /// Domain, such as example.com, which includes all names below it
    domain: String,
}

/// More than a manager accepts, so truncated credentials are rejected.
const READ_MAX: usize = 1 << 20;

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.zoneContext",
    columns: "{{.Name}}\t{{.Provider}}\t{{.Delegate}}\t{{.Resolvers}}\t{{.Timeout}}\t{{.Delay}}",
    headers: &[],
};

/// Runs an `orca route zone` subcommand.
pub async fn run(host: &DaemonTarget, command: ZoneCommand) -> Result<()> {
    match command {
        ZoneCommand::Ls { format } => list(host, &format).await,
        ZoneCommand::Rm { domain } => update(host, normalize(&domain), None).await,
        ZoneCommand::Set(args) => update(host, normalize(&args.domain), Some(settings(args)?)).await,
    }
}

fn normalize(domain: &str) -> String {
    domain.trim_end_matches('.').to_ascii_lowercase()
}

fn settings(args: SetArgs) -> Result<DnsZone> {
    let seconds = |duration: Duration| u32::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(u32::MAX);
    let credentials = match args.credentials.as_deref() {
        None => Vec::new(),
        Some(file) => secret::create::read(file, READ_MAX)?,
    };

    Ok(DnsZone {
        is_hook: args.hook.is_some(),
        provider: args.hook.or(args.server).unwrap_or_default(),
        credentials,
        delegate: args.delegate.as_deref().map(normalize),
        resolvers: args.resolver,
        timeout_seconds: seconds(args.timeout),
        delay_seconds: seconds(args.delay),
    })
}

async fn update(host: &DaemonTarget, name: String, zone: Option<DnsZone>) -> Result<()> {
    let mut client = Client::connect_or_start(host).await?;
    let request = UpdateDnsZoneRequest { name: name.clone(), zone };
    if let Some(warning) = client::routes::update_zone(&mut client, request).await? {
        options::warn(warning);
    }
    format::write(&format!("{name}\n"))
}

async fn list(host: &DaemonTarget, format: &Format) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let rows = client::routes::list_zones(&mut client).await?.into_iter().map(|(name, zone)| {
        let row = json!({
            "Name": name,
            "Provider": zone.provider,
            "Delegate": zone.delegate.unwrap_or_default(),
            "Resolvers": zone.resolvers.join(","),
            "Timeout": format!("{}s", zone.timeout_seconds),
            "Delay": format!("{}s", zone.delay_seconds),
        });
        Value::row(&row, Default::default())
    });
    LISTING.print(format, &Vec::from_iter(rows))
}
