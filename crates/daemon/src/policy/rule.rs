//! A row of the authorization table.

use bytes::Bytes;
use model::access::{Principal, Role};
use prost::Message;
use tonic::Status;

use super::redact::Redact;
use super::restrict::Restrict;

/// Rewrites an encoded protobuf message from or to a client that is not an admin.
pub type Filter = fn(Bytes, &Principal) -> Result<Vec<u8>, Status>;

/// Who may use an operation, and how it is limited for viewers and deployers.
#[derive(Clone, Copy)]
pub struct Rule {
    /// The lowest role that is allowed.
    pub role: Role,
    /// Whether the node records the RPC in its audit log. The managers record changes to the cluster state.
    pub is_audited: bool,
    /// Whether the request is a stream whose messages depend on the response.
    pub is_streamed: bool,
    pub request: Option<Filter>,
    pub response: Option<Filter>,
}

pub const VIEWER: Rule =
    Rule { role: Role::Viewer, is_audited: false, is_streamed: false, request: None, response: None };
pub const DEPLOYER: Rule = Rule { role: Role::Deployer, ..VIEWER };
pub const ADMIN: Rule = Rule { role: Role::Admin, ..VIEWER };

impl Rule {
    pub const fn audited(self) -> Self {
        Self { is_audited: true, ..self }
    }

    pub const fn streamed(self) -> Self {
        Self { is_streamed: true, ..self }
    }

    /// Limits the request, which has the type `M`.
    pub const fn restrict<M: Message + Default + Restrict>(self) -> Self {
        Self { request: Some(restrict::<M>), ..self }
    }

    /// Redacts each response message, which has the type `M`.
    pub const fn redact<M: Message + Default + Redact>(self) -> Self {
        Self { response: Some(redact::<M>), ..self }
    }
}

fn restrict<M: Message + Default + Restrict>(bytes: Bytes, _: &Principal) -> Result<Vec<u8>, Status> {
    let mut message = M::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))?;
    message.restrict()?;
    Ok(message.encode_to_vec())
}

/// Decoding also drops the fields of newer nodes, for which this daemon has no rule.
fn redact<M: Message + Default + Redact>(bytes: Bytes, reader: &Principal) -> Result<Vec<u8>, Status> {
    let mut message = M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
    message.redact(reader);
    Ok(message.encode_to_vec())
}
