//! Size limits for an import. All other changes to the cluster wait while an import is applied.

use model::{LocalState, Network, Release, Service};
use prost::Message;

/// The maximum number of networks, and also of services, in an import. Managers compare each such object with all the
/// others, so the cost is quadratic.
const OBJECTS_MAX: usize = 2_000;
/// Maximum number of firewall rules. The limit for the whole cluster is 1,000.
const RULES_MAX: usize = 100;
/// Maximum bytes of an encoded request. It must fit into one log entry.
const ENCODED_MAX: usize = 15 << 20;
/// Maximum estimated bytes of a decoded request.
const DECODED_MAX: usize = 128 << 20;
/// The maximum size of an import's description in bytes. The leader keeps the description of a pending request, but not
/// its contents.
const DESCRIPTION_MAX: usize = 1 << 20;
/// Bytes of a gRPC frame header: the compression flag and the length.
const FRAME_HEADER: usize = 5;

/// The reason why an import is rejected before its contents are reviewed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error("the import is larger than {} MiB on the wire: remove some projects from the node first", ENCODED_MAX >> 20)]
    EncodedTooLarge,
    #[error("the import is larger than {} MiB in memory: remove some projects from the node first", DECODED_MAX >> 20)]
    DecodedTooLarge,
    #[error("the import request is malformed")]
    Malformed,
    /// The import has more than `limit` objects of one kind. `what` is a plural noun, such as "networks".
    #[error("it has {count} {what}, and a node can import at most {limit}: remove some first")]
    TooMany { what: &'static str, count: usize, limit: usize },
    #[error("it is too large to show for approval: remove some projects from the node first")]
    DescriptionTooLarge,
}

/// `ImportRequest` with its projects left encoded.
#[derive(Message)]
#[prost(skip_debug)]
struct EncodedRequest {
    #[prost(bytes = "vec", tag = "1")]
    projects: Vec<u8>,
}

/// Estimates the bytes that one decoded field takes.
fn decoded_size(message: Option<&str>) -> usize {
    match message {
        Some("types.v1.Service" | "types.v1.ServiceSpec" | "types.v1.Task") => 4096,
        Some(_) => 256,
        None => 32,
    }
}

/// Checks the body of a `Membership.Import` call before it is decoded. An empty service takes two bytes on the wire and
/// kilobytes in memory, so a limit on the encoded size is not enough.
///
/// # Errors
/// Fails if the body is too large or is not exactly one request.
pub fn check_encoded(body: &[u8]) -> Result<(), LimitError> {
    if body.len() > ENCODED_MAX {
        return Err(LimitError::EncodedTooLarge);
    }
    let (&[flag, length @ ..], payload) = body.split_first_chunk::<FRAME_HEADER>().ok_or(LimitError::Malformed)?;
    let request = EncodedRequest::decode(payload).map_err(|_| LimitError::Malformed)?;
    // Require a single `projects` field, because the real decoder would merge repeated ones. `encoded_len` does not
    // count an empty field, which takes 2 bytes.
    let is_single = payload.len() <= request.encoded_len().max(2);
    if flag != 0 || u32::from_be_bytes(length) as usize != payload.len() || !is_single {
        return Err(LimitError::Malformed);
    }
    let size = api::feature_level::sum_fields("types.v1.LocalState", &request.projects, decoded_size)
        .map_err(|_| LimitError::Malformed)?;
    if size > DECODED_MAX { Err(LimitError::DecodedTooLarge) } else { Ok(()) }
}

pub(super) fn check_counts(projects: &LocalState) -> Result<(), LimitError> {
    let LocalState { networks, secrets, configs, services, tasks, firewall, releases } = projects;
    let subnets =
        |network: &Network| network.subnets.len() + network.spec.subnets.len() + network.spec.ipam.ranges.len();
    let leases = |network: &Network| network.leases.values().map(Vec::len).sum::<usize>();
    let replicas = |service: &Service| {
        service.slots.added.len().max(service.spec.mode.slots().unwrap_or(1) as usize) + service.slots.skipped.len()
    };
    let ports = |service: &Service| service.spec.ports.len().max(service.endpoint.ports.len());
    let addresses = |service: &Service| service.spec.network.attachments().len().max(service.endpoint.vips.len());
    let within = |release: &Release| 1 + release.services.len() + release.networks.len();
    let counts: [(&str, usize, usize); 12] = [
        ("networks", networks.len(), OBJECTS_MAX),
        ("subnets", networks.iter().map(subnets).sum(), 4 * OBJECTS_MAX),
        ("address leases", networks.iter().map(leases).sum(), 4 * OBJECTS_MAX),
        ("services", services.len(), OBJECTS_MAX),
        ("replicas", services.iter().map(replicas).sum(), 10 * OBJECTS_MAX),
        ("published ports", services.iter().map(ports).sum(), 10 * OBJECTS_MAX),
        ("service addresses", services.iter().map(addresses).sum(), 4 * OBJECTS_MAX),
        ("secrets", secrets.len(), 10 * OBJECTS_MAX),
        ("configs", configs.len(), 10 * OBJECTS_MAX),
        ("tasks", tasks.len(), 10 * OBJECTS_MAX),
        ("services and networks in releases", releases.iter().map(within).sum(), 10 * OBJECTS_MAX),
        ("firewall rules", firewall.rules().len(), RULES_MAX),
    ];
    match counts.into_iter().find(|(_, count, limit)| count > limit) {
        None => Ok(()),
        Some((what, count, limit)) => Err(LimitError::TooMany { what, count, limit }),
    }
}

pub(super) fn check_description(description: &str) -> Result<(), LimitError> {
    if description.len() > DESCRIPTION_MAX {
        return Err(LimitError::DescriptionTooLarge);
    }
    Ok(())
}
