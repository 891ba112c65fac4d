//! Gives a new target the backups of volumes that its location already has.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backup::{Error, ErrorKind, Password, SharedStore};
use model::{BackupOwner, BackupRepository};
use prost::Message;

use super::load::{SavedCluster, history_paths};
use crate::backups::records;
use crate::state::backups::{BackupChange, Backups, StoredTarget};

const SEARCH_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The size limit of the adopted records, which share one log entry with their target.
const RECORD_BYTES_MAX: usize = 8 << 20;
/// The number of unreadable repositories that a response names.
const NOTES_MAX: usize = 20;

/// The repositories of volumes in a location.
#[derive(Default)]
pub struct Discovery {
    /// Each with its password for nodes. A repository occurs once for each history that knows it.
    repositories: Vec<(BackupRepository, Password)>,
    notes: Vec<String>,
}

impl Discovery {
    /// Reads every history in `store` as a rebuild would. Damage only causes a note, so that new backups can start.
    ///
    /// # Errors
    /// Fails if the target is unreachable.
    pub async fn search(store: &SharedStore, password: &Password) -> Result<Self, Error> {
        let mut found = Self::default();
        let result = tokio::time::timeout(SEARCH_TIMEOUT, Box::pin(found.read_histories(store, password))).await;
        found.notes.truncate(NOTES_MAX);

        match result {
            Ok(result) => result?,
            Err(_) => found.notes.push("The search for earlier backups took too long, so some may be missing.".into()),
        }
        Ok(found)
    }

    async fn read_histories(&mut self, store: &SharedStore, password: &Password) -> Result<(), Error> {
        for path in history_paths(store).await? {
            match SavedCluster::newest_in(store, password, &path).await {
                Ok(Some(saved)) => {
                    self.include(&saved.state.backups, &saved.target);
                    self.notes.extend(saved.notes);
                }
                Ok(None) => {}
                Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
                Err(error) => self.notes.push(format!(
                    "Cannot list the backups that {path} records: {error}. To retry, remove and create the target."
                )),
            }
        }
        Ok(())
    }

    /// Includes the good backups of volumes that `saved` records in its target `name`.
    pub fn include(&mut self, saved: &Backups, name: &str) {
        let Some(target) = saved.targets.get(name) else { return };
        let volumes = saved.all().filter(|it| it.target == name && it.owner != BackupOwner::Cluster);

        for mut repository in volumes.filter(|it| it.last_good().is_some()).cloned() {
            repository.inherit();
            repository.version = 0;
            repository.backups.retain(|backup| !backup.is_damaged);
            repository.upkeep.discarded.clear();
            // A stack with the same name may have other deployers now.
            repository.stack = None;

            let password = target.password_of(&repository.path);
            self.repositories.push((repository, password));
        }
    }

    /// Returns the changes that add `stored` and the repositories that `current` lacks, and notes for the operator.
    pub fn adopt(self, current: &Backups, mut stored: StoredTarget) -> (Vec<BackupChange>, Vec<String>) {
        let Self { mut repositories, mut notes } = self;
        let mut known = BTreeSet::from_iter(current.all().map(|it| it.id));
        repositories.sort_by_key(|(it, _)| Reverse(it.last_good().map(|backup| backup.at)));
        repositories.retain(|(it, _)| known.insert(it.id));

        let total = repositories.len();
        let mut draft = current.clone();
        let mut changes = Vec::new();
        let mut free_bytes = RECORD_BYTES_MAX;
        for (mut repository, password) in repositories {
            repository.target.clone_from(&stored.target.name);
            let bytes = api::backup::BackupRepository::from(repository.clone()).encoded_len();
            if bytes <= free_bytes && records::has_room_to_adopt(&draft, &repository) {
                free_bytes -= bytes;
                stored.adopted.insert(repository.path.clone(), password);
                draft.repositories.insert(repository.id, Arc::new(repository.clone()));
                changes.push(BackupChange::PutRepository(Box::new(repository)));
            }
        }

        let count = changes.len();
        if count > 0 {
            notes.push("The location has earlier backups. `orca backup ls` lists them, and they never expire.".into());
        }
        if count < total {
            notes.push(format!("There is room to list {count} of {total} repositories. Read the others with restic."));
        }

        changes.insert(0, BackupChange::PutTarget(Box::new(stored)));
        (changes, notes)
    }
}
