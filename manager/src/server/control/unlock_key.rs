//! Gets and changes the unlock key for manager autolock.

use api::control::{UnlockKeyChange, UnlockKeyRequest, UnlockKeyResponse};
use model::{SecretData, UnlockKey};
use tonic::Status;

use super::{ControlApi, to_status};
use crate::backups::cluster::format::new_key;
use crate::state::{ApplyError, Command};

pub async fn unlock_key(api: &ControlApi, request: UnlockKeyRequest) -> Result<UnlockKeyResponse, Status> {
    let change = UnlockKeyChange::try_from(request.change);
    let change =
        change.map_err(|_| Status::invalid_argument(format!("invalid unlock key operation {}", request.change)))?;
    let identity = api.store.snapshot().cluster.as_ref().and_then(|cluster| cluster.identity.clone());
    let before = identity.ok_or_else(|| to_status(&ApplyError::NotInSwarm.into()))?.unlock_key();
    let key = match (change, before) {
        (UnlockKeyChange::Keep | UnlockKeyChange::On, Some(key)) => return Ok(reply(Some(&key))),
        (UnlockKeyChange::Keep, None) | (UnlockKeyChange::Off, None) => return Ok(reply(None)),
        (UnlockKeyChange::Rotate, None) => {
            return Err(Status::failed_precondition(
                "autolock is disabled, so there is no key to rotate: enable it with `orca swarm update --autolock`",
            ));
        }
        (UnlockKeyChange::Off, Some(_)) => None,
        (UnlockKeyChange::On, None) | (UnlockKeyChange::Rotate, Some(_)) => {
            Some(new_key().map_err(|error| to_status(&error))?)
        }
    };

    let bytes = key.as_ref().map(|key| key.reveal().to_vec()).unwrap_or_default();
    let applied = api.propose(Command::SetUnlockKey { key: SecretData::new(bytes) }).await?;
    // Read the key from the state. If this request is a retry, the first attempt stored a different key.
    let identity = applied.after.cluster.as_ref().and_then(|cluster| cluster.identity.as_ref());
    Ok(reply(identity.and_then(|identity| identity.unlock_key()).as_ref()))
}

fn reply(key: Option<&UnlockKey>) -> UnlockKeyResponse {
    UnlockKeyResponse { key: key.map(ToString::to_string).unwrap_or_default() }
}
