//! Authenticates users. A manager that is cut off from the leader may have missed a revocation, so it trusts its own
//! state only after comparing the version with the leader's.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::control::ListUsersRequest;
use api::control::control_client::ControlClient;
use model::tenant::Tenant;
use model::{ApiUser, SecretData};
use tokio::time::{sleep, timeout};

use super::{AuthProxyLayer, LEADER_TIMEOUT, RETRY_DELAY};
use crate::raft::store::now;
use crate::state::{UserCa, UserRejection};

/// How often the state is compared with the leader's while any user is connected.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

impl AuthProxyLayer {
    /// Returns the user CA, or `None` if no user has been created.
    pub fn user_ca(&self) -> Option<Arc<UserCa>> {
        self.shared.store.snapshot().users.ca.clone()
    }

    /// Waits until the local state has a user CA if it `had` none, or none if it had one.
    pub async fn user_ca_toggled(&self, had: bool) {
        let mut changes = self.shared.store.watch();
        while self.user_ca().is_some() == had {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns what the local state means for the images and builds of a user with these `stacks`.
    pub fn tenant(&self, stacks: &BTreeSet<String>) -> Tenant {
        let store = &self.shared.store;
        crate::users::deployer::tenant(&store.snapshot(), stacks, store.node())
    }

    /// Returns whether the local state has the service `id` in one of the stacks of `scope`.
    pub fn has_service_in(&self, scope: &model::access::ReadScope, id: model::ServiceId) -> bool {
        let state = self.shared.store.snapshot();
        state.services.get(&id).is_some_and(|it| !it.spec.belongs_to_node() && scope.includes(it.spec.owning_stack()))
    }

    /// Looks up [`State::credentials_for_update`](crate::state::State::credentials_for_update) in the local state.
    pub fn credentials_for_update(
        &self,
        service: &str,
        image: &str,
        stacks: Option<&BTreeSet<String>>,
    ) -> Option<SecretData> {
        self.shared.store.snapshot().credentials_for_update(service, image, stacks).cloned()
    }

    /// Returns the user `name` if `certificate` (PEM) is its own. Sees every change committed before the call.
    ///
    /// # Errors
    /// Fails if the certificate was revoked or has expired, or if no leader responds.
    pub async fn authenticate_user(&self, name: &str, certificate: &str) -> Result<Arc<ApiUser>, UserRejection> {
        self.catch_up(name, Instant::now()).await?;
        self.shared.store.snapshot().users.authenticate(name, certificate, now()).cloned()
    }

    /// Waits until the `certificate` (PEM) of an `admitted` user loses the access that it had, and returns the reason.
    pub async fn user_rejected(&self, admitted: &ApiUser, certificate: &str) -> UserRejection {
        let name = admitted.name.as_str();
        let store = &self.shared.store;
        let rejected = async {
            let mut changes = store.watch();
            loop {
                let remaining = match store.snapshot().users.authenticate(name, certificate, now()) {
                    Ok(user) if user.principal() != admitted.principal() => return UserRejection::Changed,
                    Ok(user) => user.expiry_of(certificate).map_or(CONFIRM_INTERVAL, |at| at.since(now())),
                    Err(rejection) => return rejection,
                };
                // Limit the wait, because the wall clock may jump past the expiry time.
                let _ = timeout(remaining.min(CONFIRM_INTERVAL), changes.changed()).await;
            }
        };

        let cut_off = async {
            loop {
                let since = Instant::now();
                sleep(CONFIRM_INTERVAL).await;
                if let Err(rejection) = self.catch_up(name, since).await {
                    return rejection;
                }
            }
        };

        tokio::select! {
            rejection = rejected => rejection,
            rejection = cut_off => rejection,
            () = store.stopped() => UserRejection::Unconfirmed,
        }
    }

    /// Waits until the local state includes everything that was committed before `since`. Concurrent callers share one
    /// request to the leader. `name` only keeps the response small.
    async fn catch_up(&self, name: &str, since: Instant) -> Result<(), UserRejection> {
        let caught_up = async {
            let mut current_at = self.shared.users_current_at.lock().await;
            while current_at.is_none_or(|at| at < since) {
                let asked_at = Instant::now();
                let request = ListUsersRequest { name: Some(name.to_owned()) };
                let Ok(reply) = ControlClient::new(self.clone()).list_users(request).await else {
                    sleep(RETRY_DELAY).await;
                    continue;
                };
                let store = &self.shared.store;
                let version = reply.into_inner().version;
                store.watch().wait_for(|_| store.snapshot().version >= version).await.ok()?;
                *current_at = Some(asked_at);
            }
            Some(())
        };
        timeout(LEADER_TIMEOUT, caught_up).await.ok().flatten().ok_or(UserRejection::Unconfirmed)
    }
}
