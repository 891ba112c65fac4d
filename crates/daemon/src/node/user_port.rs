//! Decides where a daemon without `--host` listens for users.

use std::net::SocketAddr;

use api::client::TLS_PORT;

use super::{ClusterNode, address};

impl ClusterNode {
    /// Waits until the address for users differs from `current`, and returns it.
    ///
    /// There is one while this node runs a manager that has a user CA. Its IP address is that of the cluster port.
    pub async fn next_user_address(&self, current: Option<SocketAddr>) -> Option<SocketAddr> {
        let mut gate = self.gate.subscribe();
        let mut membership = self.membership.subscribe();
        loop {
            let manager = gate.borrow_and_update().clone();
            let listen = membership.borrow_and_update().as_ref().map(|membership| membership.listen.ip());
            let has_users = manager.as_ref().is_some_and(|manager| manager.user_ca().is_some());

            let wanted = has_users.then(|| SocketAddr::new(listen.unwrap_or_else(address::any_address), TLS_PORT));
            if wanted != current {
                return wanted;
            }

            let users_changed = async {
                match &manager {
                    Some(manager) => manager.user_ca_toggled(has_users).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = gate.changed() => {}
                _ = membership.changed() => {}
                () = users_changed => {}
            }
        }
    }

    /// Records the address at which the daemon listens for users without `--host`.
    pub fn set_user_listener(&self, address: Option<SocketAddr>) {
        self.user_listener.send_replace(address);
    }

    /// Returns the address of [`set_user_listener`](Self::set_user_listener).
    pub fn user_listener(&self) -> Option<SocketAddr> {
        *self.user_listener.borrow()
    }
}
