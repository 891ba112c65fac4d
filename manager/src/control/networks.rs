//! Creates and removes individual networks.

use std::time::Duration;

use api::control::{CreateNetworkReply, CreateNetworkRequest, RemoveNetworkRequest};
use model::{IpSubnet, NetworkId, NetworkSpec};
use tonic::Status;

use super::{ControlApi, parse, to_status};
use crate::allocator::exhausted_pools;
use crate::state::{Command, State};
use crate::store::id_source;

/// How long a request waits for the cluster to converge. Containers stop within 10 s unless they have a longer grace
/// period.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long nodes may take to report that a container has stopped.
const NEWS: Duration = Duration::from_secs(1);

pub async fn create(api: &ControlApi, request: CreateNetworkRequest) -> Result<CreateNetworkReply, Status> {
    let spec = request.spec.ok_or_else(|| Status::invalid_argument("the request has no spec"))?;
    let spec = Box::new(NetworkSpec::try_from(spec)?);
    let name = spec.name.clone();
    let chooses = !spec.ipam.no_ipv4 && !spec.subnets.iter().any(IpSubnet::is_ipv4);
    if let Some(pools) = exhausted_pools(&api.store.snapshot()).filter(|_| chooses) {
        let reason = format!("network {name}: no subnet is left in {pools}; choose one with --subnet");
        return Err(Status::failed_precondition(reason));
    }
    let ids = id_source().map_err(|error| to_status(&error))?;
    let applied = api.change(Command::CreateNetwork { spec, ids }).await?;
    let gone = || Status::aborted(format!("network {name} was removed right after it was created"));
    let id = applied.after.network_named(&name).ok_or_else(gone)?.id;
    let has_subnets = |state: &State| {
        let network = state.networks.get(&id);
        network.is_none_or(|network| network.spec.is_complete(&network.subnets))
    };
    wait_until(api, PATIENCE, has_subnets).await;
    Ok(CreateNetworkReply { id: id.to_string() })
}

pub async fn remove(api: &ControlApi, request: RemoveNetworkRequest) -> Result<(), Status> {
    let RemoveNetworkRequest { network, wait } = request;
    let network = parse(&network)?;
    if wait {
        wait_until(api, NEWS, |state| !has_containers(state, network)).await;
        wait_until(api, PATIENCE, |state| !is_being_left(state, network)).await;
    }
    api.change(Command::WithdrawNetwork { network }).await.map(|_| ())
}

/// Returns whether the network has services and all of them are being removed.
fn is_being_left(state: &State, id: NetworkId) -> bool {
    let name = state.networks.get(&id).map_or("", |network| &network.spec.name);
    let mut services = state.services_on(name).peekable();
    services.peek().is_some() && services.all(|service| service.removing)
}

/// Returns whether any node reports a standalone container on the network.
fn has_containers(state: &State, id: NetworkId) -> bool {
    let mut attached = state.nodes.values().flat_map(|node| &node.description.attached);
    attached.any(|attached| attached.network == id)
}

/// Waits until the state satisfies the condition or the timeout expires.
async fn wait_until(api: &ControlApi, patience: Duration, holds: impl Fn(&State) -> bool) {
    let mut changes = api.store.watch();
    let reached = async { while !holds(&api.store.snapshot()) && changes.changed().await.is_ok() {} };
    // On timeout, the request proceeds with the state as it is.
    let _ = tokio::time::timeout(patience, reached).await;
}
