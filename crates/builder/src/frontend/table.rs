//! Objects that one request registers and other requests of the same caller look up.

use std::collections::BTreeMap;
use std::time::Duration;

use model::access::{Principal, Role};
use tokio::sync::watch;
use tonic::Status;

/// The maximum number of an admin's objects in a table.
const CAPACITY: usize = 1024;
/// The same for a deployer.
const DEPLOYER_CAPACITY: usize = 64;
/// The maximum length of an ID, in bytes.
const ID_MAX: usize = 256;
/// Clients send related requests concurrently. This is how long one of them waits for another.
pub const RENDEZVOUS_TIMEOUT: Duration = Duration::from_secs(30);

/// The caller's name and the ID that the caller chose.
type Key = (String, String);

/// Objects of one kind, each visible only to the caller that registered it.
pub struct Table<T> {
    kind: &'static str,
    entries: watch::Sender<BTreeMap<Key, T>>,
}

/// Removes an object from its table when dropped.
pub struct Registration<T> {
    entries: watch::Sender<BTreeMap<Key, T>>,
    key: Key,
}

impl<T: Clone> Table<T> {
    /// Creates a table. `kind` names its objects in errors.
    pub fn new(kind: &'static str) -> Self {
        Self { kind, entries: watch::Sender::new(BTreeMap::new()) }
    }

    /// Adds an object. Fails if the ID is invalid or in use, or if the owner has too many.
    pub fn register(&self, owner: &Principal, id: &str, value: T) -> Result<Registration<T>, Status> {
        let kind = self.kind;
        let key = (owner.name.clone(), id.to_owned());
        if id.is_empty() || id.len() > ID_MAX {
            return Err(Status::invalid_argument(format!("a {kind} needs an ID of 1 to {ID_MAX} bytes")));
        }

        let capacity = if owner.role == Role::Admin { CAPACITY } else { DEPLOYER_CAPACITY };
        let mut added = Ok(());
        self.entries.send_modify(|entries| {
            if entries.contains_key(&key) {
                added = Err(Status::already_exists(format!("{kind} {id} already exists")));
            } else if entries.keys().filter(|(name, _)| *name == owner.name).count() >= capacity {
                added = Err(Status::resource_exhausted(format!("you have {capacity} {kind}s: try again later")));
            } else {
                entries.insert(key.clone(), value);
            }
        });
        added.map(|()| Registration { entries: self.entries.clone(), key })
    }

    /// Returns an object if it exists now.
    pub fn get(&self, owner: &Principal, id: &str) -> Option<T> {
        self.entries.borrow().get(&(owner.name.clone(), id.to_owned())).cloned()
    }

    /// Returns an object, waiting up to [`RENDEZVOUS_TIMEOUT`] for it to be registered.
    pub async fn wait(&self, owner: &Principal, id: &str) -> Result<T, Status> {
        let mut entries = self.entries.subscribe();
        let key = (owner.name.clone(), id.to_owned());
        let _ = tokio::time::timeout(RENDEZVOUS_TIMEOUT, entries.wait_for(|entries| entries.contains_key(&key))).await;
        self.get(owner, id).ok_or_else(|| Status::not_found(format!("no such {}: {id}", self.kind)))
    }
}

impl<T> Drop for Registration<T> {
    fn drop(&mut self) {
        self.entries.send_modify(|entries| drop(entries.remove(&self.key)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_belong_to_their_caller_while_registered() {
        let table = Table::new("session");
        let [ann, bob] = ["ann", "bob"].map(|name| Principal::new(name, Role::Admin));
        let registration = table.register(&ann, "id", 1).unwrap();
        assert!(table.register(&ann, "id", 2).is_err());
        assert_eq!((table.get(&ann, "id"), table.get(&bob, "id")), (Some(1), None));
        drop(registration);
        assert_eq!(table.get(&ann, "id"), None);
        let held: Vec<_> = (0..=CAPACITY).filter_map(|id| table.register(&ann, &id.to_string(), 0).ok()).collect();
        assert_eq!(held.len(), CAPACITY);
        assert!(table.register(&bob, "id", 0).is_ok());
    }
}
