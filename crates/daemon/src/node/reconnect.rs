//! `swarm join` on a member that has lost contact with its managers, because they have new addresses.

use std::net::SocketAddr;
use std::sync::Arc;

use agent::managers::SessionStatus;
use api::swarm::JoinResponse;
use model::JoinToken;
use tonic::{Code, Status};

use super::ClusterNode;
use super::address::AddressSpec;
use super::role::JOIN_TIMEOUT;
use super::state_file::MembershipState;

fn is_connected(status: &SessionStatus) -> bool {
    status.error.is_none() && status.view.is_some()
}

impl ClusterNode {
    /// Returns whether this node is a member of the cluster that issued `token`, and has no session with it.
    pub(super) fn is_disconnected_from(&self, token: &JoinToken) -> bool {
        let digest = self.membership().and_then(|membership| api::identity::digest_of_pem(&membership.ca).ok());
        digest == Some(token.digest) && !is_connected(&self.status.borrow())
    }

    /// Reconnects this member through the managers at `given`. It keeps its ID and its role.
    pub(super) async fn reconnect(&self, given: &[SocketAddr], flags: AddressSpec) -> Result<JoinResponse, Status> {
        let mut membership = self.update_own_addresses(given, flags).await?;
        if let Some(manager) = self.manager().await {
            manager.store().raft().locate_members(given).await;
        }

        let mut managers = Vec::from_iter(given.iter().map(ToString::to_string));
        let previous = std::mem::replace(&mut membership.managers, managers.clone());
        let (others, failure) = match self.renew(&membership).await {
            Ok(renewed) => (renewed.managers, None),
            // The managers are reachable, but report that this node is no longer a member.
            Err(error) if error.code() == Code::PermissionDenied => return Err(error),
            // The given addresses may be mistyped.
            Err(error) => (previous, Some(error.message().to_owned())),
        };

        let is_given = |other: &String| other.parse().is_ok_and(|address| given.contains(&address));
        managers.extend(others.into_iter().filter(|other| !is_given(other)));

        // The reconcile loop would otherwise restore the addresses that the last session reported.
        self.status.send_modify(|status| {
            if let Some(view) = &mut status.view {
                view.managers.clone_from(&managers);
            }
        });
        self.update_managers(managers).await;

        let mut status = self.status.subscribe();
        let has_timed_out = tokio::time::timeout(JOIN_TIMEOUT, status.wait_for(is_connected)).await.is_err();
        if has_timed_out {
            let reason = failure.or_else(|| self.status.borrow().error.clone()).unwrap_or_default();
            let reason = api::remote::with_port_advice(&reason);
            return Err(Status::unavailable(format!("this node has not reconnected yet, and keeps trying: {reason}")));
        }

        Ok(JoinResponse { node: self.node_id().to_string(), role: api::types::NodeRole::from(membership.role).into() })
    }

    /// Applies the command's address flags, and any change of this machine's addresses. Returns the new membership.
    async fn update_own_addresses(
        &self,
        managers: &[SocketAddr],
        flags: AddressSpec,
    ) -> Result<MembershipState, Status> {
        let current = self.membership().map(Arc::unwrap_or_clone);
        let current = current.ok_or_else(|| Status::failed_precondition("this node is not part of a cluster"))?;

        // This refuses flags that contradict the daemon's.
        flags.clone().merge_daemon_flags(&self.flags)?;
        let flags = current.address_flags.clone().overridden_by(&flags);
        let addresses = flags.clone().overridden_by(&self.flags).resolve(managers, Some(current.address.ip()))?;

        let moved = current.with_addresses(flags, addresses);
        if moved != current {
            self.update_membership(&moved).await?;
        }
        Ok(moved)
    }
}
