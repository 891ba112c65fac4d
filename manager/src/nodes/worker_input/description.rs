//! Validates the description that a node reports about itself.

use std::net::{IpAddr, SocketAddr};

use model::proxy::ProxyStatus;
use model::{
    AddressClaim, MoveReport, Network, Node, NodeDescription, NodeId, NodeState, ProjectMount, ReservationStatus,
    StandaloneEndpoint, StandbyCopy, StandbyReport, WireGuardEndpoint,
};

use super::text::{is_control, sanitize_line, take_bytes};
use super::{Rejection, Sender};
use crate::nodes::assignment::attached_size;
use crate::state::{BRIDGE, State};

/// Maximum bytes in a host, container, volume or DNS name (RFC 1035, 2.3.4).
const NAME_MAX: usize = 255;
/// Maximum bytes in an architecture, operating system, version or digest prefix.
const SHORT_FIELD_MAX: usize = 64;
const LABEL_VALUE_MAX: usize = 4 << 10;
const MOVE_ERROR_MAX: usize = 512;
/// Maximum total bytes of the volume names of one standby copy.
const STANDBY_VOLUMES_MAX: usize = 16 << 10;
const PROXY_ERROR_MAX: usize = 512;
const PROXY_WARNING_MAX: usize = 1024;
// Maximum total bytes per list. Together they limit a description to about 1.5 MiB.
const LABELS_MAX: usize = 64 << 10;
const GENERIC_MAX: usize = 16 << 10;
const VOLUMES_MAX: usize = 512 << 10;
const VOLUME_IDS_MAX: usize = 256 << 10;
const HANDOVERS_MAX: usize = 16 << 10;
const PREVIEWS_MAX: usize = 64 << 10;
const PROJECT_BACKUPS_MAX: usize = 64 << 10;
const PROJECT_HOSTS_MAX: usize = 16 << 10;
const ATTACHED_MAX: usize = 256 << 10;
const CLAIMS_MAX: usize = 256 << 10;
/// Number of nodes up to which the full list size limits apply. In larger clusters the limits shrink proportionally, so
/// that the holder of a join token cannot add gigabytes to the state.
const FULL_SIZE_NODES: usize = 64;
/// Maximum factor by which the list size limits shrink in a large cluster.
const DIVISOR_MAX: usize = 64;
// Maximum numbers of entries.
const SUBNETS_MAX: usize = 1024;
const DEMANDED_NETWORKS_MAX: usize = 1024;
const UNREACHABLE_PEERS_MAX: usize = 32;
const VOLUME_PLUGINS_MAX: usize = 16;
const IMAGES_MAX: usize = 64;
const PORT_CONFLICTS_MAX: usize = 64;
const PROXY_WARNINGS_MAX: usize = 32;
const MOVES_MAX: usize = 64;
const ALIASES_MAX: usize = 128;
/// Length of the CA's SHA-256 digest in bytes.
const CA_DIGEST_LEN: usize = 32;
/// Minimum hostname length for the check against node ID prefixes. A shorter hostname could match an ID by chance.
const ID_PREFIX_MIN: usize = 8;

/// Returns the description to store for `sender`: bounded in size and free of control characters.
///
/// # Errors
/// For workers only, returns [`Rejection::Hostname`] or [`Rejection::EndpointInUse`].
pub fn validate_description(
    state: &State,
    sender: Sender,
    description: NodeDescription,
) -> Result<NodeDescription, Rejection> {
    let mut description = bound(description, divisor(state, sender));
    if sender.is_worker() {
        check_hostname(state, sender.node, &description.hostname)?;
        description.mesh = description.mesh.filter(|mesh| endpoints(mesh).all(|at| is_reachable(state, at)));
        description.mesh.iter().flat_map(endpoints).try_for_each(|at| check_endpoint(state, sender.node, at))?;
        if let Some(mesh) = &mut description.mesh {
            // Do not let a worker claim a manager's address, because nodes trust image requests from that address.
            mesh.images = mesh.images.filter(|at| !is_other_manager(state, sender.node, *at));
        }
        let is_shared = |network: &Network| network.leases.contains_key(&sender.node) && network.spec.name != BRIDGE;
        description
            .attached
            .retain(|it| !it.addresses.is_empty() && state.networks.get(&it.network).is_some_and(is_shared));
    }
    Ok(description)
}

/// Returns the names of the lists in `sent` that lose entries to the size limits of [`validate_description`].
pub fn truncated_lists(state: &State, sender: Sender, sent: &NodeDescription) -> Vec<&'static str> {
    let kept = bound(sent.clone(), divisor(state, sender));
    let lists = [
        ("engine labels", kept.labels.len() < sent.labels.len()),
        ("generic resources", kept.generic.len() < sent.generic.len()),
        ("volume plugins", kept.volume_plugins.len() < sent.volume_plugins.len()),
        ("CDI devices", kept.devices.len() < sent.devices.len()),
        ("volume names", kept.volumes.len() < sent.volumes.len()),
        ("backup policies of projects", kept.project_backups.len() < sent.project_backups.len()),
        ("volumes of projects", kept.project_mounts.len() < sent.project_mounts.len()),
        ("cluster volumes", kept.volume_ids.len() < sent.volume_ids.len()),
        ("moved volumes", kept.handovers.len() < sent.handovers.len()),
        ("port conflicts", kept.port_conflicts.len() < sent.port_conflicts.len()),
        ("route warnings", kept.proxy.warnings.len() < sent.proxy.warnings.len()),
        ("hosts of projects", kept.proxy.project_hosts.len() < sent.proxy.project_hosts.len()),
        ("local subnets", kept.subnets.len() < sent.subnets.len()),
        ("containers on attachable networks", kept.attached.len() < sent.attached.len()),
        ("attachable networks in use", kept.address_demand.len() < sent.address_demand.len()),
        ("static addresses", kept.claims.len() < sent.claims.len()),
    ];
    lists.into_iter().filter_map(|(name, is_truncated)| is_truncated.then_some(name)).collect()
}

/// Returns the factor by which the list size limits shrink for `sender`.
fn divisor(state: &State, sender: Sender) -> usize {
    if sender.is_worker() { (state.nodes.len() / FULL_SIZE_NODES).clamp(1, DIVISOR_MAX) } else { 1 }
}

fn bound(description: NodeDescription, divisor: usize) -> NodeDescription {
    // Destructure without `..`, so that adding a field fails to compile until it gets a size limit here.
    let NodeDescription {
        hostname,
        architecture,
        os,
        engine_version,
        nano_cpus,
        memory,
        conditions,
        unreachable_peers,
        rejected_clone,
        assignment_error,
        boot_id,
        mesh,
        labels,
        generic,
        authority,
        devices,
        previews,
        volume_plugins,
        missing_volume_plugins,
        volumes,
        project_backups,
        project_mounts,
        volume_ids,
        anonymous_volume_owners,
        handovers,
        replaced_volumes,
        port_conflicts,
        proxy,
        move_reports,
        standby_reports,
        is_exiting,
        subnets,
        attached,
        address_demand,
        images,
        claims,
    } = description;

    let labels =
        labels.iter().map(|(key, value)| (sanitize_line(key, NAME_MAX), sanitize_line(value, LABEL_VALUE_MAX)));
    let generic = generic.iter().map(|(kind, count)| (sanitize_line(kind, NAME_MAX), *count));
    let claim_size = |claim: &AddressClaim| match &claim.status {
        ReservationStatus::Taken(holder) => 64 + claim.container.len() + holder.len(),
        _ => 64 + claim.container.len(),
    };
    let is_preview = |it: &String| model::check_project_name(it).is_ok() && model::preview::parent_of(it).is_some();
    let volume_ids = volume_ids.into_iter().filter(|(name, _)| is_name(name));
    let owners = anonymous_volume_owners.into_iter();
    let handovers = handovers.into_iter().filter(|(name, _)| is_name(name));
    let replaced_volumes = replaced_volumes.into_iter().filter(|(name, _)| is_name(name));
    let project_mounts = project_mounts.into_iter().filter(|it| mount_names(it).into_iter().all(is_name));
    let mount_size = |mount: &ProjectMount| mount_names(mount).map(str::len).iter().sum::<usize>();
    let project_backups = project_backups.into_iter().filter(|it| {
        [&it.volume, &it.service, &it.policy.target].into_iter().chain(&it.project).all(|name| is_name(name))
            && it.policy.to_schedule().check_limits().is_ok()
    });

    NodeDescription {
        hostname: sanitize_line(&hostname, NAME_MAX),
        architecture: sanitize_line(&architecture, SHORT_FIELD_MAX),
        os: sanitize_line(&os, SHORT_FIELD_MAX),
        engine_version: sanitize_line(&engine_version, SHORT_FIELD_MAX),
        nano_cpus,
        memory,
        conditions,
        unreachable_peers: unreachable_peers.into_iter().take(UNREACHABLE_PEERS_MAX).collect(),
        assignment_error: sanitize_line(&assignment_error, 2 * NAME_MAX),
        rejected_clone: sanitize_line(&rejected_clone, 2 * NAME_MAX),
        boot_id,
        mesh,
        labels: take_bytes(labels, LABELS_MAX / divisor, |(key, value)| key.len() + value.len()).collect(),
        generic: take_bytes(generic, GENERIC_MAX / divisor, |(kind, _)| kind.len()).collect(),
        authority: if authority.len() <= CA_DIGEST_LEN { authority } else { Vec::new() },
        devices: take_bytes(devices.into_iter().filter(|name| is_name(name)), GENERIC_MAX, String::len).collect(),
        previews: take_bytes(previews.into_iter().filter(is_preview), PREVIEWS_MAX / divisor, String::len).collect(),
        volume_plugins: volume_plugins.into_iter().filter(|name| is_name(name)).take(VOLUME_PLUGINS_MAX).collect(),
        missing_volume_plugins: missing_volume_plugins
            .into_iter()
            .filter(|name| is_name(name))
            .take(VOLUME_PLUGINS_MAX)
            .collect(),
        volumes: take_bytes(volumes.into_iter().filter(|name| is_name(name)), VOLUMES_MAX / divisor, String::len)
            .collect(),
        project_backups: take_bytes(project_backups, PROJECT_BACKUPS_MAX / divisor, project_backup_size).collect(),
        project_mounts: take_bytes(project_mounts, PROJECT_BACKUPS_MAX / divisor, mount_size).collect(),
        volume_ids: take_bytes(volume_ids, VOLUME_IDS_MAX / divisor, |(name, _)| name.len() + model::OBJECT_ID_LEN)
            .collect(),
        anonymous_volume_owners: take_bytes(owners, VOLUME_IDS_MAX / divisor, |_| model::OBJECT_ID_LEN).collect(),
        handovers: take_bytes(handovers, HANDOVERS_MAX / divisor, |(name, _)| name.len() + model::OBJECT_ID_LEN)
            .collect(),
        replaced_volumes: take_bytes(replaced_volumes, HANDOVERS_MAX / divisor, |(name, _)| name.len() + 16).collect(),
        port_conflicts: port_conflicts
            .iter()
            .take(PORT_CONFLICTS_MAX / divisor)
            .map(|(service, reason)| (*service, sanitize_line(reason, NAME_MAX)))
            .collect(),
        proxy: bound_proxy(proxy, divisor),
        move_reports: move_reports
            .into_iter()
            .take(MOVES_MAX)
            .map(|report| MoveReport { error: sanitize_line(&report.error, MOVE_ERROR_MAX), ..report })
            .collect(),
        standby_reports: standby_reports.into_iter().take(StandbyCopy::MAX_PER_NODE).map(bound_standby).collect(),
        is_exiting,
        subnets: subnets
            .iter()
            .take(SUBNETS_MAX / divisor)
            .map(|(subnet, holder)| (*subnet, sanitize_line(holder, NAME_MAX)))
            .collect(),
        attached: take_bytes(attached.into_iter().map(bound_attached), ATTACHED_MAX / divisor, attached_size).collect(),
        address_demand: address_demand.into_iter().take(DEMANDED_NETWORKS_MAX / divisor).collect(),
        images: images.iter().take(IMAGES_MAX).map(|digest| sanitize_line(digest, SHORT_FIELD_MAX)).collect(),
        claims: take_bytes(claims.into_iter().map(bound_claim), CLAIMS_MAX / divisor, claim_size).collect(),
    }
}

/// Returns whether `name` is valid. Invalid names are dropped rather than repaired, because a repaired name would
/// identify something else.
fn is_name(name: &str) -> bool {
    (1..=NAME_MAX).contains(&name.len()) && !name.contains(is_control)
}

fn mount_names(mount: &ProjectMount) -> [&str; 3] {
    [&mount.volume, &mount.project, &mount.service]
}

fn project_backup_size(model::ProjectBackup { volume, service, project, policy }: &model::ProjectBackup) -> usize {
    let hooks = &policy.hooks;
    let texts = [
        volume,
        service,
        &policy.target,
        &policy.schedule,
        &policy.timezone,
        &hooks.service,
        &hooks.before,
        &hooks.after,
    ];
    96 + texts.into_iter().chain(project).map(String::len).sum::<usize>()
}

fn bound_proxy(ProxyStatus { error, warnings, project_hosts }: ProxyStatus, divisor: usize) -> ProxyStatus {
    let warnings = warnings.into_iter().take((PROXY_WARNINGS_MAX / divisor).max(1));
    let hosts = project_hosts.into_iter().filter(|host| is_name(host));

    ProxyStatus {
        error: sanitize_line(&error, PROXY_ERROR_MAX),
        warnings: warnings.map(|(service, text)| (service, sanitize_line(&text, PROXY_WARNING_MAX))).collect(),
        project_hosts: take_bytes(hosts, PROJECT_HOSTS_MAX / divisor, String::len).collect(),
    }
}

fn bound_attached(StandaloneEndpoint { network, names, addresses }: StandaloneEndpoint) -> StandaloneEndpoint {
    let names = names.into_iter().filter(|name| is_name(name)).take(ALIASES_MAX).collect();
    // One address per family.
    StandaloneEndpoint { network, names, addresses: addresses.iter().take(2).copied().collect() }
}

fn bound_standby(report: StandbyReport) -> StandbyReport {
    let names = report.volumes.into_iter().filter(|name| is_name(name));
    StandbyReport {
        volumes: take_bytes(names, STANDBY_VOLUMES_MAX, String::len).collect(),
        error: sanitize_line(&report.error, MOVE_ERROR_MAX),
        obstacle: sanitize_line(&report.obstacle, MOVE_ERROR_MAX),
        ..report
    }
}

fn bound_claim(claim: AddressClaim) -> AddressClaim {
    let status = match &claim.status {
        ReservationStatus::Taken(holder) => ReservationStatus::Taken(sanitize_line(holder, 2 * NAME_MAX)),
        other => other.clone(),
    };
    AddressClaim { container: sanitize_line(&claim.container, NAME_MAX), status, ..claim }
}

/// Rejects a hostname that is a prefix of another node's ID. Commands accept a hostname wherever they accept an ID, so
/// a command such as `node update --label-add` could otherwise change the wrong node.
fn check_hostname(state: &State, node: NodeId, hostname: &str) -> Result<(), Rejection> {
    let is_unchanged = state.nodes.get(&node).is_some_and(|known| known.description.hostname == hostname);
    if is_unchanged || hostname.len() < ID_PREFIX_MIN {
        return Ok(());
    }
    match state.nodes.ids_with_prefix(hostname).find(|other| *other != node) {
        Some(other) => Err(Rejection::Hostname { hostname: hostname.to_owned(), other }),
        None => Ok(()),
    }
}

/// Returns the endpoints to which other nodes send packets and image requests for this node.
fn endpoints(mesh: &WireGuardEndpoint) -> impl Iterator<Item = SocketAddr> + use<> {
    [mesh.endpoint()].into_iter().chain(mesh.images)
}

/// Returns whether `endpoint` is a plausible node endpoint. Loopback addresses are allowed only if the cluster runs on
/// one machine.
fn is_reachable(state: &State, endpoint: SocketAddr) -> bool {
    let address = endpoint.ip().to_canonical();
    let is_loopback = |text: &str| text.parse().is_ok_and(|at: SocketAddr| at.ip().is_loopback());
    let is_one_machine =
        || state.nodes.raft_members().filter_map(|node| node.manager.as_ref()).any(|it| is_loopback(&it.address));
    endpoint.port() != 0 && is_unicast(address) && (!address.is_loopback() || is_one_machine())
}

fn is_other_manager(state: &State, node: NodeId, endpoint: SocketAddr) -> bool {
    let mut managers =
        state.nodes.raft_members().filter(|other| other.id != node).filter_map(|other| other.manager.as_ref());
    managers.any(|manager| manager.address.parse() == Ok(endpoint))
}

pub(super) fn is_unicast(address: IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && address != IpAddr::from([255; 4])
}

/// Rejects `endpoint` if another ready node already uses it. A node's own recorded addresses are always accepted, so
/// that an attacker cannot lock a node out by taking its endpoint during a restart.
fn check_endpoint(state: &State, node: NodeId, endpoint: SocketAddr) -> Result<(), Rejection> {
    let holders = || state.nodes.with_endpoint(endpoint);
    let is_own_address = |own: &Node| own.address.parse() == Ok(endpoint.ip());
    if state.nodes.get(&node).is_some_and(is_own_address) || holders().any(|it| it.id == node) {
        return Ok(());
    }
    match holders().find(|other| other.state == NodeState::Ready) {
        Some(holder) => Err(Rejection::EndpointInUse { endpoint, holder: holder.id }),
        None => Ok(()),
    }
}
