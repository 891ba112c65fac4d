//! Keeps the former passwords of a target, because each saved state is encrypted with the password of its time.
//!
//! Each is a snapshot in the repository `password-check`, which the present password opens.

use std::sync::Arc;

use backup::job::{BackupStreams, Label, ListSnapshots, NamedStream};
use backup::{Error, ErrorKind, Password, Prefix, SharedStore};
use bytes::Bytes;
use futures::{StreamExt, stream};

use super::Reader;
use crate::backups::connection::PASSWORD_CHECK;

const FILE: &str = "former-password";

fn files(store: &SharedStore) -> SharedStore {
    Arc::new(Prefix::new(store.clone(), PASSWORD_CHECK))
}

/// Returns the former passwords of the target `store`, which `password` opens.
pub async fn list(store: &SharedStore, password: &Password) -> Result<Vec<Password>, Error> {
    let mut all = Vec::new();
    for snapshot in backup::run(ListSnapshots { password: password.clone() }, files(store)).await? {
        let reader = Reader { files: files(store), password: password.clone(), snapshot: snapshot.id };
        match reader.read(FILE).await {
            Ok(bytes) => all.push(Password(String::from_utf8_lossy(&bytes).into_owned())),
            // Only the states of that one password are lost.
            Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::NotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

/// Stores `former`, unless that has been done.
pub async fn add(store: &SharedStore, password: &Password, former: &Password) -> Result<(), Error> {
    if former == password || list(store, password).await?.contains(former) {
        return Ok(());
    }

    let data = Bytes::from(former.0.clone());
    let file = NamedStream {
        name: FILE.to_owned(),
        size: data.len() as u64,
        immutable: false,
        data: stream::iter([Ok(data)]).boxed(),
    };
    let job = BackupStreams { password: password.clone(), streams: vec![file], parent: None, label: Label::default() };
    backup::run(job, files(store)).await.map(drop)
}
