//! Sends cluster commands to another manager while the context's own is unavailable.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use api::client::Connection;
use api::swarm::GetSwarmRequest;
use api::types::NodeRole;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustix::termios::{LocalModes, tcgetattr};
use serde::{Deserialize, Serialize};
use tonic::transport::Channel;

use super::ssh::Prompts;
use super::{ANSWER_TIMEOUT, DaemonTarget, channel};
use crate::error::{Error, Result};

/// How long the context's own manager has to answer before the others are tried too.
const HEAD_START: Duration = Duration::from_secs(3);

/// The manager that this process has chosen. All connections of a command must reach the same node.
static CHOSEN: OnceLock<String> = OnceLock::new();

/// The cluster of a context.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KnownCluster {
    pub id: String,
    /// The addresses of the other managers.
    pub managers: Vec<String>,
    /// The ID of the node at each known address, including those of workers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<String, String>,
}

/// Opens a channel to the first manager that responds, and returns its address too.
pub(super) async fn connect(host: &DaemonTarget) -> Result<(String, Channel)> {
    let Some(cluster) = host.cluster.as_ref().filter(|cluster| !cluster.managers.is_empty() && !host.for_projects)
    else {
        return open(host, &host.address, Prompts::Allowed).await;
    };
    if let Some(address) = CHOSEN.get() {
        return open(host, address, Prompts::Allowed).await;
    }

    let (address, channel) = tokio::select! {
        biased;
        opened = try_in_order(host, cluster) => opened?,
        Some(opened) = try_others_at_once(host, cluster) => opened,
    };

    let chosen = CHOSEN.get_or_init(|| {
        if address != host.address {
            eprintln!("WARNING: {} does not answer as a manager of this cluster; using {address}", host.address);
        }
        address.clone()
    });
    if *chosen == address { Ok((address, channel)) } else { open(host, chosen, Prompts::Allowed).await }
}

/// Tries one manager at a time, so that each login can use the terminal.
async fn try_in_order(host: &DaemonTarget, cluster: &KnownCluster) -> Result<(String, Channel)> {
    let mut own = None;
    let mut problems = Vec::new();
    for address in [vec![&host.address], others(host, cluster)].concat() {
        match probe(host, address, &cluster.id, Prompts::Allowed).await {
            Ok(Answer::Manager(channel)) => return Ok((address.clone(), channel)),
            Ok(Answer::Other(channel)) if *address == host.address => own = Some((address.clone(), channel)),
            Ok(Answer::Other(_)) => problems.push(format!("{address} is locked, or no longer manages this cluster")),
            Err(error) => problems.push(error.to_string()),
        }
    }

    // The command's own request then gets the reason, such as a locked manager.
    own.ok_or_else(|| Error::Precondition(format!("no manager is available:\n  {}", problems.join("\n  "))))
}

/// After the [`HEAD_START`], returns the first other manager that answers without a prompt.
async fn try_others_at_once(host: &DaemonTarget, cluster: &KnownCluster) -> Option<(String, Channel)> {
    let mut was_prompting = false;
    loop {
        tokio::time::sleep(HEAD_START).await;
        let is_prompting = is_reading_password();
        if !is_prompting && !was_prompting {
            break;
        }
        was_prompting = is_prompting;
    }

    let mut probes = FuturesUnordered::new();
    for address in others(host, cluster) {
        probes.push(async move { (address.clone(), probe(host, address, &cluster.id, Prompts::Forbidden).await) });
    }
    loop {
        if let (address, Ok(Answer::Manager(channel))) = probes.next().await? {
            return Some((address, channel));
        }
    }
}

fn others<'a>(host: &DaemonTarget, cluster: &'a KnownCluster) -> Vec<&'a String> {
    cluster.managers.iter().filter(|address| **address != host.address).collect()
}

/// Returns whether the terminal reads a line without showing it.
fn is_reading_password() -> bool {
    let Ok(terminal) = std::fs::File::open("/dev/tty") else { return false };
    tcgetattr(terminal)
        .is_ok_and(|it| it.local_modes.contains(LocalModes::ICANON) && !it.local_modes.contains(LocalModes::ECHO))
}

async fn open(host: &DaemonTarget, address: &str, prompts: Prompts) -> Result<(String, Channel)> {
    let target = DaemonTarget { address: address.to_owned(), ..host.clone() };
    // Boxed, because the future of every command would otherwise hold several copies.
    let opened = Box::pin(channel(&target, prompts)).await?;
    Ok((target.address, opened))
}

/// A daemon that has answered.
enum Answer {
    Manager(Channel),
    /// It is locked, was demoted, or was reused for another cluster.
    Other(Channel),
}

async fn probe(host: &DaemonTarget, address: &str, cluster: &str, prompts: Prompts) -> Result<Answer> {
    let (address, channel) = open(host, address, prompts).await?;
    let mut client = Connection::new(channel.clone(), true).swarm;
    let Ok(reply) = tokio::time::timeout(ANSWER_TIMEOUT, client.get_swarm(GetSwarmRequest {})).await else {
        let reason = "it does not answer; check `systemctl status orca` there".into();
        return Err(api::Error::Remote { address, reason }.into());
    };

    let swarm = reply?.into_inner();
    let is_manager = swarm.cluster == cluster && swarm.role() == NodeRole::Manager && !swarm.locked;
    Ok(if is_manager { Answer::Manager(channel) } else { Answer::Other(channel) })
}
