//! The fields of a state of format 1 that later formats do not have.

use api::prerelease::without_fields;
use api::types::{RouteSpec, ServiceSpec, Traffic};
use prost::Message;

use crate::state::codec::CodecError;

const OF_SERVICES: &[u32] =
    &[40, 43, 46, 47, 49, 50, 1112, 1113, 1114, 1115, 1116, 1117, 1118, 1119, 1120, 1122, 1123, 1124];

/// The numbers of the fields, by their path from the state. Those that the messages below lack hold only what the
/// managers had derived or remembered: the times of outages, write permits, and routes that had ended.
const REMOVED: [(&[u32], &[u32]); 7] = [
    (&[], &[1110, 1111]),
    (&[5], OF_SERVICES),
    (&[1040], OF_SERVICES),
    // The status of an update.
    (&[5, 41], &[47]),
    // Tasks, and their statuses.
    (&[6], &[82]),
    (&[6, 12], &[81, 82]),
    // Releases.
    (&[131], &[9]),
];

/// The services and releases of a state, in its order.
#[derive(Message)]
pub struct OldState {
    #[prost(message, repeated, tag = "5")]
    pub services: Vec<OldService>,
    #[prost(message, repeated, tag = "131")]
    pub releases: Vec<OldRelease>,
}

#[derive(Message)]
pub struct OldService {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, optional, tag = "40")]
    pub previous: Option<OldRevision>,
    /// Whether `previous` served in place of the service's spec.
    #[prost(bool, tag = "43")]
    pub is_candidate: bool,
    /// What the service no longer declared, but kept until another one took it over.
    #[prost(message, optional, tag = "47")]
    pub outgoing: Option<Traffic>,
    /// The latest revision with a replica that had served for a while.
    #[prost(uint64, tag = "49")]
    pub proven_version: u64,
    #[prost(message, optional, tag = "50")]
    pub reserve: Option<OldRevision>,
    /// Each `HOST[/PATH]` that answered 403.
    #[prost(string, repeated, tag = "1112")]
    pub closed_routes: Vec<String>,
    /// Whether the access rules that a failed candidate added no longer applied.
    #[prost(bool, tag = "1116")]
    pub has_old_rules: bool,
    /// The routes that were served with other access rules than declared.
    #[prost(message, repeated, tag = "1118")]
    pub interim_routes: Vec<RouteSpec>,
    /// The revisions that had ended but still had tasks. Their specs have only routes and ports.
    #[prost(message, repeated, tag = "1124")]
    pub leftovers: Vec<OldRevision>,
}

#[derive(Message)]
pub struct OldRevision {
    #[prost(message, optional, tag = "1")]
    pub spec: Option<ServiceSpec>,
    #[prost(uint64, tag = "2")]
    pub spec_version: u64,
    #[prost(int32, tag = "3")]
    outcome: i32,
}

impl OldRevision {
    /// Returns whether the revision was rolled back before it had succeeded.
    pub fn is_rejected(&self) -> bool {
        self.outcome == 2
    }
}

#[derive(Message)]
pub struct OldRelease {
    #[prost(string, tag = "1")]
    pub stack: String,
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// For the newest release of a stack, this was recorded only before the next change.
    #[prost(bool, tag = "9")]
    pub converged: bool,
}

/// Returns an encoded state of format 1 without those fields, and their values.
pub fn split(state: &[u8]) -> Result<(Vec<u8>, OldState), CodecError> {
    let mut bytes = state.to_vec();
    for (path, numbers) in REMOVED {
        bytes = without_fields(&bytes, path, numbers)?;
    }
    Ok((bytes, OldState::decode(state)?))
}
