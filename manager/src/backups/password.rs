//! Changes the password of a target, in every repository of its location.
//!
//! All repositories get a key for the new password before the state has it, and lose the former keys only afterwards.
//! So the password in the state always opens everything, and repeating the change finishes it.

use std::sync::Arc;

use backup::job::{FormerKeys, Rekey};
use backup::{ErrorKind, Password, Prefix, SharedStore};
use tonic::Status;

use super::cluster::former_passwords;
use super::connection::{self, PASSWORD_CHECK};
use super::session::{Session, interrupted};
use crate::nodes::worker_input::sanitize_line;
use crate::state::backups::StoredTarget;

/// The number of repositories that a response names.
const NOTES_MAX: usize = 20;

/// Checks that restic would read `password` from a file unchanged.
pub fn check_form(password: &str) -> Result<(), Status> {
    if password.is_empty() || password.trim().len() != password.len() {
        return Err(Status::invalid_argument("the password must not be empty, or start or end with white space"));
    }
    Ok(())
}

/// Makes `new` open everything that the present password of `stored` opens.
pub async fn add(session: &Session, stored: &StoredTarget, new: &Password) -> Result<(), Status> {
    if stored.target.is_held && session.state().backups.rebuild.is_some() {
        return Err(Status::failed_precondition(format!(
            "the original cluster may still need its password: first run `orca backup target confirm {}`",
            stored.target.name
        )));
    }

    let add = async {
        let store = connection::connect(&session.runner, stored, false).await?;
        connection::mark_location(stored, store.clone()).await;
        rekey_all(session, stored, &store, new, &stored.password, FormerKeys::Keep).await?;
        Ok::<_, Status>(former_passwords::add(&store, new, &stored.password).await?)
    };
    add.await.map_err(|status| unfinished(&status, "the password is not changed yet"))
}

/// Deletes the keys of all passwords but that of `stored`. Returns notes about the repositories that were left out.
pub async fn remove_former(session: &Session, stored: &StoredTarget, former: &Password) -> Result<Vec<String>, Status> {
    let remove = async {
        let store = connection::connect(&session.runner, stored, false).await?;
        rekey_all(session, stored, &store, &stored.password, former, FormerKeys::Delete).await
    };
    remove
        .await
        .map_err(|status| unfinished(&status, "the new password applies, but the former one still opens backups"))
}

fn unfinished(status: &Status, progress: &str) -> Status {
    Status::new(status.code(), format!("{}; {progress}: run the command again", status.message()))
}

async fn rekey_all(
    session: &Session,
    stored: &StoredTarget,
    store: &SharedStore,
    new: &Password,
    former: &Password,
    former_keys: FormerKeys,
) -> Result<Vec<String>, Status> {
    let entries = store.list("").await?;
    let paths = entries.iter().filter_map(|entry| entry.name.strip_suffix("/config"));
    let paths = Vec::from_iter(paths.filter(|path| is_repository(path)).map(str::to_owned));
    drop(entries);

    let mut notes = Vec::new();
    for path in paths {
        if !session.still_leads().await {
            return Err(interrupted());
        }

        let job = Rekey { password: new.clone(), known: vec![stored.password_of(&path), former.clone()], former_keys };
        match backup::run(job, Arc::new(Prefix::new(store.clone(), &path))).await {
            Err(error) if matches!(error.kind, ErrorKind::WrongPassword | ErrorKind::Damaged) => {
                notes.push(sanitize_line(&format!("The repository {path} keeps its password: {error}."), 1000));
            }
            result => result?,
        }
    }

    notes.truncate(NOTES_MAX);
    Ok(notes)
}

/// Returns whether `path` belongs to this location, and not to another one below it.
fn is_repository(path: &str) -> bool {
    matches!(Vec::from_iter(path.split('/')).as_slice(), [PASSWORD_CHECK] | ["clusters", _] | [_, "volumes", _, _])
}
