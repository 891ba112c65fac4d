//! `orca swarm join`.

use std::net::SocketAddr;

use api::swarm::JoinRequest;
use model::{Availability, JoinToken};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::address_flags::AddressFlags;
use crate::output::format;

/// Arguments of `orca swarm join`.
#[derive(Debug, clap::Args)]
pub struct JoinArgs {
    /// Join token, as printed by `orca swarm join-token` on a manager
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    token: String,
    #[command(flatten)]
    addresses: AddressFlags,
    /// Whether the node takes tasks: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active")]
    availability: Availability,
    /// Remove this node's stacks, services, secrets, configs and firewall rules (Compose projects and volumes are kept)
    #[arg(long)]
    discard: bool,
    /// Address of a manager; multiple addresses are tried in order
    #[arg(required = true, value_name = "HOST[:PORT]")]
    managers: Vec<String>,
}

/// Resolves the managers' host names to socket addresses. IP addresses are passed through unchanged.
async fn resolve(managers: &[String]) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for text in managers {
        if text.parse::<SocketAddr>().is_ok() || text.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok() {
            found.push(text.clone());
            continue;
        }
        let (name, port) = text.rsplit_once(':').unwrap_or((text, ""));
        let port = if port.is_empty() { Some(model::CLUSTER_PORT) } else { port.parse().ok() };
        let invalid = |reason: String| Error::Flag { flag: "the manager's address", value: text.clone(), reason };
        let port = port.ok_or_else(|| invalid("expected HOST[:PORT]".into()))?;
        let addresses = http_client::dns::lookup(name).await.map_err(|error| invalid(error.to_string()))?;
        found.extend(addresses.into_iter().map(|address| SocketAddr::new(address, port).to_string()));
    }
    Ok(found)
}

/// Joins this node to a swarm.
pub async fn join(host: &DaemonTarget, args: JoinArgs) -> Result<()> {
    // Validate the token before starting or contacting a daemon.
    let token: Result<JoinToken, _> = args.token.parse();
    token.map_err(|error| Error::Flag {
        flag: "--token",
        value: redact_token(&args.token),
        reason: error.to_string(),
    })?;

    let request = JoinRequest {
        token: args.token,
        managers: resolve(&args.managers).await?,
        listen_address: args.addresses.listen,
        advertise_address: args.addresses.advertise,
        availability: api::types::Availability::from(args.availability).into(),
        discard: args.discard,
        data_path_address: args.addresses.data_path,
    };

    let mut client = Client::connect_or_start(host).await?;
    let role = client::swarm::join(&mut client, request).await?;
    let role = if role == api::types::NodeRole::Manager { "manager" } else { "worker" };
    format::write(&format!("This node joined a swarm as a {role}.\n"))
}

/// Truncates a token to its non-secret prefix, for use in error messages.
fn redact_token(token: &str) -> String {
    let prefix: String = token.chars().take(20).collect();
    if prefix.len() < token.len() { prefix + "…" } else { prefix }
}
