//! Creates, lists and revokes users (ADR 64).

use std::ops::RangeInclusive;
use std::time::Duration;

use api::control::{CreateUserRequest, CreateUserResponse, ListUsersResponse, RevokeUserRequest, RevokeUserResponse};
use model::ApiUser;
use tonic::Status;

use super::{ControlApi, to_status};
use crate::ca::users::{issue_client, new_ca};
use crate::state::{Command, State, UserCa};
use crate::store::now;

const TTL_RANGE: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3650 * 24 * 3600);

/// Validates the request and issues the certificate. `apply` validates the rest.
fn create_command(state: &State, request: CreateUserRequest) -> Result<Command, Status> {
    let CreateUserRequest { name, role, stacks, ttl, public_key, server_name } = request;
    let role = role.parse::<model::access::Role>().map_err(|error| Status::invalid_argument(error.to_string()))?;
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

    let certificate = issue_client(&ca, &name, &public_key, now, ttl).map_err(|error| to_status(&error))?;
    let stacks = stacks.into_iter().collect();
    let user = ApiUser { name, role, stacks, certificate, created_at: now, expires_at: now.plus(ttl) };
    Ok(Command::CreateUser { user: Box::new(user), ca: Box::new(ca) })
}

pub async fn create(api: &ControlApi, request: CreateUserRequest) -> Result<CreateUserResponse, Status> {
    let _guard = api.settings_lock.lock().await;
    let name = request.name.clone();
    let applied = api.propose(create_command(&api.store.snapshot(), request)?).await?;
    // Read the certificate from the state. If this request is a retry, the first attempt stored a different one.
    let users = &applied.after.users;
    let (Some(user), Some(ca)) = (users.by_name.get(&name), &users.ca) else {
        return Err(Status::aborted(format!("user {name} was revoked while it was being created")));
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
        api.propose(Command::RevokeUser { name: name.clone() }).await?;
        return Ok(RevokeUserResponse { revoked: vec![name] });
    }
    // Without the lock, a concurrent `create` could store the deleted CA again.
    let _guard = api.settings_lock.lock().await;
    let applied = api.propose(Command::RevokeAllUsers).await?;
    Ok(RevokeUserResponse { revoked: applied.before.users.by_name.keys().cloned().collect() })
}
