//! `orca swarm verify`.

use std::time::Duration;

use api::daemon::{GetStateRequest, GetStateResponse};
use futures::future::join_all;
use model::Node;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;
use crate::output::table::Table;

/// The maximum number of times to query the managers while waiting for all of them to report the same state version.
/// During writes, managers can be a few log entries apart.
const MAX_ATTEMPTS: usize = 50;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Compares the state digests of all managers. Fails if they differ or if a manager does not respond.
pub async fn verify(host: &DaemonTarget) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let nodes = client.control.nodes().await?;
    let managers: Vec<Node> = nodes.into_iter().filter(|node| node.manager.is_some()).collect();
    if managers.is_empty() {
        return Err(Error::Precondition(
            "this node is not part of a cluster: it has the only copy of its state, so there is nothing to compare"
                .into(),
        ));
    }

    let mut states = fetch_states(&client, &managers).await;
    for _ in 1..MAX_ATTEMPTS {
        if all_agree(&states, |state| state.version) {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        states = fetch_states(&client, &managers).await;
    }

    let mut table = Table::new(&["MANAGER", "VERSION", "FEATURE LEVEL", "STATE"]);
    let mut unreachable = Vec::new();
    for (node, state) in managers.iter().zip(&states) {
        let name = node.description.hostname.clone();
        match state {
            Ok(state) => {
                let digest = hex::encode(&state.digest);
                table.row([name, state.version.to_string(), state.level.to_string(), format!("sha256:{digest}")]);
            }
            Err(error) => {
                unreachable.push(format!("manager {name} is not responding: {error}"));
                table.row([name, String::new(), String::new(), "unknown".into()]);
            }
        }
    }

    format::write(&table.render())?;
    let problem = match (all_agree(&states, |state| state.version), all_agree(&states, |state| state.digest.clone())) {
        (true, true) if unreachable.is_empty() => return Ok(()),
        (true, true) => return Err(Error::CheckFailed(unreachable.join("\n"))),
        (true, false) => {
            "the managers' states differ: make the manager that disagrees leave and rejoin the swarm, and report this as a bug"
        }
        (false, _) => {
            "the managers report different state versions: one is lagging, or the state is changing continuously"
        }
    };
    Err(Error::CheckFailed(problem.into()))
}

async fn fetch_states(client: &Client, managers: &[Node]) -> Vec<Result<GetStateResponse>> {
    let requests = managers.iter().map(async |node| {
        let mut manager = client.for_node(&node.id.to_string())?;
        Ok(manager.daemon.get_state(GetStateRequest {}).await?.into_inner())
    });
    join_all(requests).await
}

/// Returns whether all managers that responded have the same value for `part`.
fn all_agree<T: PartialEq>(states: &[Result<GetStateResponse>], part: impl Fn(&GetStateResponse) -> T) -> bool {
    let mut parts = states.iter().flatten().map(part);
    let first = parts.next();
    parts.all(|part| Some(&part) == first.as_ref())
}
