//! `orca swarm join|join-token|leave`.

use std::net::SocketAddr;

use api::control::JoinTokenRequest;
use api::swarm::{GetSwarmRequest, JoinRequest, LeaveRequest};
use model::{Availability, JoinToken, NodeRole};

use crate::address_flags::AddressFlags;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// The default port of a Swarm manager.
const PORT: u16 = 2377;

/// Arguments of `orca swarm join`.
#[derive(Debug, clap::Args)]
pub struct JoinArgs {
    /// Token for entry into the swarm, as printed by `orca swarm join-token` on a manager
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    token: String,
    #[command(flatten)]
    addresses: AddressFlags,
    /// Availability of the node: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active")]
    availability: Availability,
    /// Remove this node's local projects, secrets, configs and firewall rules (volumes are kept)
    #[arg(long, conflicts_with = "import")]
    discard: bool,
    /// Import this node's local projects, secrets, configs and firewall rules into the swarm once a manager approves;
    /// containers keep running on this node
    #[arg(long)]
    import: bool,
    /// Address of a manager; multiple addresses are tried in order
    #[arg(required = true, value_name = "HOST[:PORT]")]
    managers: Vec<String>,
}

/// Arguments of `orca swarm join-token`.
#[derive(Debug, clap::Args)]
pub struct TokenArgs {
    /// Only display token
    #[arg(short, long)]
    quiet: bool,
    /// Rotate join token and invalidate the previous one
    #[arg(long)]
    rotate: bool,
    /// Role that the token grants: worker or manager
    role: NodeRole,
}

/// Arguments of `orca swarm leave`.
#[derive(Debug, clap::Args)]
pub struct LeaveArgs {
    /// Force this node to leave the swarm, even if it is a manager, has local projects, or cannot reach a manager
    #[arg(short, long)]
    force: bool,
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
        let port = if port.is_empty() { Some(PORT) } else { port.parse().ok() };
        let invalid = |reason: String| Error::Flag { flag: "the manager's address", value: text.clone(), reason };
        let port = port.ok_or_else(|| invalid("expected HOST[:PORT]".into()))?;
        let addresses = registry::lookup(name).await.map_err(|error| invalid(error.to_string()))?;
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
        import: args.import,
        data_path_address: args.addresses.data_path,
    };
    let mut client = Client::connect_or_start(host).await?;
    let reply = client.swarm.join(request).await?.into_inner();
    let role = if reply.role == i32::from(api::types::NodeRole::Manager) { "manager" } else { "worker" };
    format::write(&format!("This node joined a swarm as a {role}.\n"))
}

/// Truncates a token to its non-secret prefix, for use in error messages.
fn redact_token(token: &str) -> String {
    let prefix: String = token.chars().take(20).collect();
    if prefix.len() < token.len() { prefix + "…" } else { prefix }
}

/// Prints the join token for a role, after rotating it if requested.
pub async fn token(host: &DaemonTarget, args: TokenArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let role = args.role;
    let request = JoinTokenRequest { role: api::types::NodeRole::from(role).into(), rotate: args.rotate };
    let token = client.control.join_token(request).await?.into_inner().token;
    if args.quiet {
        return format::write(&format!("{token}\n"));
    }
    let swarm = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner();
    let address = swarm.managers.iter().find(|manager| manager.starts_with(&swarm.address)).or(swarm.managers.first());
    let rotated = if args.rotate { format!("Successfully rotated {role} join token.\n\n") } else { String::new() };
    format::write(&format!(
        "{rotated}To add a {role} to this swarm, run the following command:\n\n    orca swarm join --token {token} {}\n\n",
        address.map_or("", String::as_str)
    ))
}

/// Leaves the swarm, which makes this node standalone again.
pub async fn leave(host: &DaemonTarget, args: LeaveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let warning = client.swarm.leave(LeaveRequest { force: args.force }).await?.into_inner().warning;
    if !warning.is_empty() {
        eprintln!("WARNING: {warning}");
    }
    format::write("Node left the swarm.\n")
}
