//! Grants and revokes access to the cluster's API, and finds the role of the connected user.

use api::client::Connection;
use api::control::{
    CreateUserRequest, CreateUserResponse, RenewUserRequest, RevokeUserRequest, RevokeUserResponse, UpdateUserRequest,
};
use api::daemon::GetDaemonRequest;
use model::access::Role;
use tonic::Status;

/// Creates a user, and has the managers issue a certificate for its public key.
pub async fn create(client: &mut Connection, request: CreateUserRequest) -> Result<CreateUserResponse, Status> {
    Ok(client.control.create_user(request).await?.into_inner())
}

/// Has the managers issue another certificate to a user.
pub async fn renew(client: &mut Connection, request: RenewUserRequest) -> Result<CreateUserResponse, Status> {
    Ok(client.control.renew_user(request).await?.into_inner())
}

/// Changes the role or the stacks of a user.
pub async fn update(client: &mut Connection, request: UpdateUserRequest) -> Result<(), Status> {
    client.control.update_user(request).await.map(drop)
}

/// Revokes the user with this name, or `all` users.
pub async fn revoke(client: &mut Connection, name: String, all: bool) -> Result<RevokeUserResponse, Status> {
    Ok(client.control.revoke_user(RevokeUserRequest { name, all }).await?.into_inner())
}

/// Returns whether the caller is an admin. A caller whose role is unknown counts as one.
pub async fn is_admin(client: &Connection) -> bool {
    let daemon = client.daemon.clone().get_daemon(GetDaemonRequest {}).await.ok();
    daemon.and_then(|reply| reply.into_inner().caller).is_none_or(|caller| caller.role == Role::Admin.to_string())
}
