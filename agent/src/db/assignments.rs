//! Stores the latest assignments, so that the node can run its tasks without a manager, even after a power failure.
//!
//! Each task has one row, which is written when the task changes. One encrypted row holds all secrets and configs.
//! The credentials of routed hosts and registries count as secrets.

use std::path::Path;
use std::sync::Arc;

use api::agent::AssignmentRecord;
use model::{Assignments, AssignmentsDiff, Meta, Task, TaskId, TaskStatus};
use redb::Database;

use super::codec::{self, AssignedRow};
use super::secret_store::{KEY_FILE, SecretStore};
use super::writer::{Change, Key};
use super::{ASSIGNED, rows};
use crate::Result;

/// The key of a marker row that shows that assignments have been stored. It distinguishes an empty set of tasks from no
/// assignments.
const COMPLETE: &str = "complete";
/// The key of the row that holds the secrets and configs.
const CONTENTS: &str = "contents";

/// The stored assignments, used to compute which rows must change.
#[derive(Debug)]
pub struct StoredAssignments {
    secret_store: SecretStore,
    /// The assignments that are on disk, or `None` before the first assignments arrive.
    stored: Option<Assignments>,
}

impl StoredAssignments {
    /// Reads the table. Secrets and configs that cannot be decrypted are skipped, because managers send them again.
    ///
    /// # Errors
    /// Fails if a row or the key file is corrupt or cannot be read.
    pub fn read(database: &Database, path: &Path) -> Result<Self> {
        let secret_store = SecretStore::load(path.with_file_name(KEY_FILE))?;
        let mut stored = Assignments::default();
        let mut is_complete = false;
        for (name, row) in rows(database, path, ASSIGNED, codec::read_assigned)? {
            match row {
                AssignedRow::Complete => is_complete = true,
                AssignedRow::Task(task) => drop(stored.tasks.insert(task.id, Arc::new(*task))),
                AssignedRow::Contents(encrypted) => match secret_store.decrypt(&name, &encrypted) {
                    Ok(plain) => {
                        let contents = codec::read_contents(&plain)
                            .map_err(|decode_error| decode_error.into_error(path, &name))?;
                        (stored.secrets, stored.configs) = (contents.secrets, contents.configs);
                        stored.hosts = contents.hosts;
                        stored.pull_credentials = contents.pull_credentials;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to decrypt stored secrets and configs; waiting for a manager to send them")
                    }
                },
            }
        }
        Ok(Self { secret_store, stored: is_complete.then_some(stored) })
    }

    /// Returns the stored tasks, secrets and configs. Of a task's status, only a final state is stored.
    pub fn stored(&self) -> Option<&Assignments> {
        self.stored.as_ref()
    }

    /// Records `now` as the current assignments and returns the row changes to write. Secrets and configs are stored
    /// only if `with_contents` is true.
    pub fn change(&mut self, now: &Assignments, with_contents: bool) -> Vec<Change> {
        let tasks = now.tasks.iter().map(|(id, task)| (*id, Arc::new(without_status(task)))).collect();
        let mut next = Assignments { tasks, ..Assignments::default() };
        if with_contents {
            (next.secrets, next.configs, next.hosts) = (now.secrets.clone(), now.configs.clone(), now.hosts.clone());
            next.pull_credentials = now.pull_credentials.clone();
        }

        let mut changes = Vec::new();
        if self.stored.is_none() {
            changes.push((Key::assigned(COMPLETE), Some(codec::assigned(AssignmentRecord::default()))));
        }

        let before = self.stored.take().unwrap_or_default();
        if (&before.secrets, &before.configs, &before.hosts) != (&next.secrets, &next.configs, &next.hosts)
            || before.pull_credentials != next.pull_credentials
            || !with_contents && self.secret_store.has_key()
        {
            // The database may keep the old row in a free page.
            if loses_tls_key(&before, &next)
                && let Err(error) = self.secret_store.delete_key()
            {
                tracing::error!(%error, "failed to erase the TLS keys that this node no longer needs");
            }

            let stored = self.encrypted_row(&next);
            if stored.is_none() {
                (next.secrets, next.configs, next.hosts, next.pull_credentials) = Default::default();
            }
            changes.push((Key::assigned(CONTENTS), stored));
        }

        let AssignmentsDiff { upserts, removed_tasks, .. } = before.diff(&next);
        changes.extend(removed_tasks.iter().map(|id| (task_key(id), None)));
        let record = |task: Arc<Task>| {
            codec::assigned(AssignmentRecord { task: Some(Task::clone(&task).into()), ..Default::default() })
        };
        changes.extend(upserts.tasks.into_iter().map(|(id, task)| (task_key(&id), Some(record(task)))));
        self.stored = Some(next);
        changes
    }

    /// Returns the encrypted row of secrets and configs.
    ///
    /// If there is nothing to store, deletes the encryption key and returns `None`. Also returns `None` if encryption
    /// fails, for example on a full disk. Encryption is retried when the next assignments arrive.
    fn encrypted_row(&mut self, next: &Assignments) -> Option<Vec<u8>> {
        let encrypted = match next.has_contents() {
            false => self.secret_store.delete_key().map(|()| None),
            true => self.secret_store.encrypt(CONTENTS, &codec::contents(next)).map(Some),
        };
        match encrypted {
            Ok(encrypted) => encrypted
                .map(|encrypted| codec::assigned(AssignmentRecord { contents: encrypted, ..Default::default() })),
            Err(error) => {
                tracing::error!(%error, "failed to store secrets and configs; tasks that need them cannot start without a manager");
                None
            }
        }
    }
}

/// Returns whether a host that is still routed no longer comes with its private key.
fn loses_tls_key(before: &Assignments, next: &Assignments) -> bool {
    let mut keyless = next.hosts.iter().filter(|(_, credentials)| credentials.certificate.is_none());
    keyless.any(|(host, _)| before.hosts.get(host).is_some_and(|old| old.certificate.is_some()))
}

fn task_key(task: &TaskId) -> Key {
    Key::assigned(&task.to_string())
}

/// Returns the task without the fields that change with every status report. A final state stays, so that a restarted
/// daemon does not run the task again.
fn without_status(task: &Task) -> Task {
    let state = Some(task.status.state).filter(|state| state.is_terminal()).unwrap_or_default();
    Task { status: TaskStatus { state, ..TaskStatus::default() }, meta: Meta::default(), ..task.clone() }
}

/// Returns a copy of `assigned` without the tasks that cannot start because a secret or config is missing.
pub fn startable_assignments(assigned: &Assignments) -> Assignments {
    let mut startable = assigned.clone();
    startable.tasks.retain(|_, task| {
        let spec = &task.spec;
        spec.secret_files().all(|file| file.id.is_none_or(|id| assigned.secrets.contains_key(&id)))
            && spec.config_files().all(|file| file.id.is_none_or(|id| assigned.configs.contains_key(&id)))
    });
    startable
}
