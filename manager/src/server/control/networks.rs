//! Creates and removes individual networks.

use std::time::Duration;

use api::control::{CreateNetworkRequest, CreateNetworkResponse, RemoveNetworkRequest};
use model::{IpSubnet, NetworkId, NetworkSpec};
use tonic::Status;

use super::{ControlApi, parse, to_status, wait_until};
use crate::raft::store::id_source;
use crate::scheduling::allocator::exhausted_pools;
use crate::state::{Command, State};

/// How long a request waits for the cluster to converge. Containers stop within 10 s unless they have a longer grace
/// period.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for nodes to report that a container has stopped.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn create(api: &ControlApi, request: CreateNetworkRequest) -> Result<CreateNetworkResponse, Status> {
    let spec =
        request.spec.ok_or_else(|| Status::invalid_argument("cannot create the network: the request has no spec"))?;
    let spec = Box::new(NetworkSpec::try_from(spec)?);
    let name = spec.name.clone();
    let needs_subnet = spec.config_from.is_none() && !spec.ipam.no_ipv4 && !spec.subnets.iter().any(IpSubnet::is_ipv4);

    if let Some(pools) = exhausted_pools(&api.store.snapshot()).filter(|_| needs_subnet) {
        let reason = format!("network {name}: no subnet is left in {pools}; choose one with --subnet");
        return Err(Status::failed_precondition(reason));
    }

    let ids = id_source().map_err(|error| to_status(&error))?;
    let applied = api.propose(Command::CreateNetwork { spec, ids }).await?;
    let removed_error = || Status::aborted(format!("network {name} was removed right after it was created"));
    let id = applied.after.network_named(&name).ok_or_else(removed_error)?.id;
    let has_subnets = |state: &State| {
        let network = state.networks.get(&id);
        network.is_none_or(|network| network.spec.has_required_subnets(&network.subnets))
    };
    wait_until(api, CONVERGE_TIMEOUT, has_subnets).await;
    Ok(CreateNetworkResponse { id: id.to_string() })
}

pub async fn remove(api: &ControlApi, request: RemoveNetworkRequest) -> Result<(), Status> {
    let RemoveNetworkRequest { network, wait } = request;
    let network = parse(&network)?;
    if wait {
        let in_stack = api.store.snapshot().networks.get(&network).is_some_and(|it| it.spec.stack.is_some());
        wait_until(api, REPORT_TIMEOUT, |state| !has_containers(state, network)).await;
        wait_until(api, CONVERGE_TIMEOUT, |state| !has_only_removing_services(state, network)).await;
        if in_stack && wait_for_reaper(api, network).await {
            return Ok(());
        }
    }
    api.propose(Command::WithdrawNetwork { network }).await.map(|_| ())
}

/// Waits for the removal of a stack's network that has lost its last service, and returns whether it is gone. Docker's
/// clients remove a stack object by object, and treat a rejection as a failure.
async fn wait_for_reaper(api: &ControlApi, id: NetworkId) -> bool {
    let is_settled =
        |state: &State| state.networks.get(&id).is_none_or(|it| state.services_on(&it.spec.name).next().is_some());
    wait_until(api, CONVERGE_TIMEOUT, is_settled).await;
    !api.store.snapshot().networks.contains_key(&id)
}

/// Returns whether the network has services and all of them are being removed.
fn has_only_removing_services(state: &State, id: NetworkId) -> bool {
    let name = state.networks.get(&id).map_or("", |network| &network.spec.name);
    let mut services = state.services_on(name).peekable();
    services.peek().is_some() && services.all(|service| service.removing)
}

/// Returns whether any node reports a standalone container on the network.
fn has_containers(state: &State, id: NetworkId) -> bool {
    let mut attached = state.nodes.values().flat_map(|node| &node.description.attached);
    attached.any(|attached| attached.network == id)
}
