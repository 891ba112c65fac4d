//! Creates, changes, renews, lists and revokes users.

use std::ops::RangeInclusive;
use std::time::Duration;

use api::control::{
    CreateUserRequest, CreateUserResponse, ListUsersResponse, RenewUserRequest, RevokeUserRequest, RevokeUserResponse,
    UpdateUserRequest, UpdateUserResponse, UserCertificateRequest,
};
use model::{ApiUser, UserCertificate};
use tonic::Status;

use super::{ControlApi, to_status};
use crate::nodes::ca::users::{issue_client, new_ca};
use crate::raft::store::now;
use crate::state::{Command, State, UpdateUser, UserCa};

const TTL_RANGE: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3650 * 24 * 3600);
/// The shortest overlap when users renew themselves. Their connection must outlast the response.
const OWN_OVERLAP_MIN: Duration = Duration::from_secs(60);

/// Issues a certificate, and returns it with the CA that the state must have. `apply` validates the user.
fn issue(
    state: &State,
    name: &str,
    request: Option<UserCertificateRequest>,
) -> Result<(UserCertificate, Box<UserCa>), Status> {
    let UserCertificateRequest { ttl, public_key, server_name } = request.unwrap_or_default();
    let ttl = Duration::from_nanos(ttl);
    let now = now();
    if !TTL_RANGE.contains(&ttl) {
        return Err(Status::invalid_argument("the TTL of a user must be between 1s and 3650d"));
    }

    if !api::identity::is_server_name(&server_name) {
        return Err(Status::invalid_argument(format!(
            "invalid host {server_name:?}: use an IP address, or a hostname that does not end in .orca"
        )));
    }

    let mut ca = match &state.users.ca {
        Some(ca) => UserCa::clone(ca),
        None => new_ca(now).map_err(|error| to_status(&error))?,
    };
    ca.server_names.insert(server_name);

    let pem = issue_client(&ca, name, &public_key, now, ttl).map_err(|error| to_status(&error))?;
    Ok((UserCertificate { pem, expires_at: now.plus(ttl) }, Box::new(ca)))
}

pub async fn create(api: &ControlApi, request: CreateUserRequest) -> Result<CreateUserResponse, Status> {
    let CreateUserRequest { name, role, stacks, read_all, certificate } = request;
    let role = parse_role(&role)?;

    let _guard = api.settings_lock.lock().await;
    let (certificate, ca) = issue(&api.store.snapshot(), &name, certificate)?;
    let user = ApiUser {
        name: name.clone(),
        role,
        stacks: stacks.into_iter().collect(),
        read_all,
        certificate: certificate.pem,
        created_at: now(),
        created_by: api.request_meta.actor.clone(),
        expires_at: certificate.expires_at,
        previous: Vec::new(),
    };
    commit(api, &name, Command::CreateUser { user: Box::new(user), ca }).await
}

fn parse_role(text: &str) -> Result<model::access::Role, Status> {
    text.parse::<model::access::Role>().map_err(|error| Status::invalid_argument(error.to_string()))
}

pub async fn update(api: &ControlApi, request: UpdateUserRequest) -> Result<UpdateUserResponse, Status> {
    let UpdateUserRequest { name, role, add_stacks, remove_stacks, read_all } = request;
    let role = role.as_deref().map(parse_role).transpose()?;
    api.propose(Command::UpdateUser(Box::new(UpdateUser { name, role, add_stacks, remove_stacks, read_all }))).await?;
    Ok(UpdateUserResponse {})
}

pub async fn renew(api: &ControlApi, request: RenewUserRequest) -> Result<CreateUserResponse, Status> {
    let RenewUserRequest { name, certificate, overlap } = request;
    let overlap = overlap.map(Duration::from_nanos);
    if api.request_meta.actor == name && overlap.is_some_and(|overlap| overlap < OWN_OVERLAP_MIN) {
        return Err(Status::invalid_argument(format!(
            "cannot renew user {name}: your own connection could close before the new certificate arrives; use an \
             --overlap of at least {OWN_OVERLAP_MIN:?}"
        )));
    }

    let _guard = api.settings_lock.lock().await;
    let (certificate, ca) = issue(&api.store.snapshot(), &name, certificate)?;
    let overlap_until = overlap.map(|overlap| now().plus(overlap));
    commit(api, &name, Command::RenewUser { name: name.clone(), certificate, overlap_until, ca }).await
}

/// Proposes a command that gives the user `name` a certificate, and returns the user.
async fn commit(api: &ControlApi, name: &str, command: Command) -> Result<CreateUserResponse, Status> {
    let applied = api.propose(command).await?;
    // Read the certificate from the state. If this request is a retry, the first attempt stored a different one.
    let users = &applied.after.users;
    let (Some(user), Some(ca)) = (users.by_name.get(name), &users.ca) else {
        return Err(Status::aborted(format!("user {name} was revoked while its certificate was being issued")));
    };
    Ok(CreateUserResponse { user: Some(ApiUser::clone(user).into()), ca: ca.certificate.clone() })
}

pub fn list(state: &State, name: Option<&str>) -> ListUsersResponse {
    let users = state.users.by_name.values().filter(|user| name.is_none_or(|name| user.name == name));
    ListUsersResponse { users: users.map(|user| ApiUser::clone(user).into()).collect(), version: state.version }
}

pub async fn revoke(api: &ControlApi, request: RevokeUserRequest) -> Result<RevokeUserResponse, Status> {
    let RevokeUserRequest { name, all } = request;
    if !all {
        let applied = api.propose(Command::RevokeUser { name: name.clone() }).await?;
        let created = applied.after.users.by_name.values().filter(|user| user.created_by == name);
        let created = created.map(|user| user.name.clone()).collect();
        return Ok(RevokeUserResponse { revoked: vec![name], created });
    }
    // Without the lock, a concurrent `create` could store the deleted CA again.
    let _guard = api.settings_lock.lock().await;
    let applied = api.propose(Command::RevokeAllUsers).await?;
    Ok(RevokeUserResponse { revoked: applied.before.users.by_name.keys().cloned().collect(), created: Vec::new() })
}
