//! The owner of the files that `COPY --chown` and `WORKDIR` create.

use agent::offload::blocking;
use api::image::build_output::Output;
use model::user::{UserDatabase, UserError};

use super::builder::Builder;
use super::error::Result;
use super::state::StageState;

impl Builder {
    /// Resolves `user[:group]` to a UID and GID in the files of a stage.
    ///
    /// As in BuildKit, an unknown user is root, and an unknown group is that of the user. Both cause a warning.
    pub(super) async fn owner(&self, state: &StageState, text: &str) -> Result<(u32, u32)> {
        let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
        let mut ids = match fixed_id(user)? {
            Some(id) => (id, id),
            None => match self.users(state).await?.resolve(user) {
                Ok(found) => (found.uid, found.gid),
                Err(error) => self.fall_back(error, 0).await.map(|id| (id, id))?,
            },
        };

        if let Some(group) = group {
            ids.1 = match fixed_id(group)? {
                Some(id) => id,
                None => match self.users(state).await?.resolve_group(group) {
                    Ok(id) => id,
                    Err(error) => self.fall_back(error, ids.1).await?,
                },
            };
        }
        Ok(ids)
    }

    async fn users(&self, state: &StageState) -> Result<UserDatabase> {
        let root = self.root(state).await?;
        Ok(blocking("reading the image's users", move || agent::mounts::user_database(&root)).await?)
    }

    async fn fall_back(&self, error: UserError, id: u32) -> Result<u32> {
        let text = format!("[Warning] {}: new files get the ID {id} instead", error.reason);
        self.client.send(Output::Warning(text)).await?;
        Ok(id)
    }
}

/// Returns the ID of a user or group that is the same in every image.
fn fixed_id(name: &str) -> agent::Result<Option<u32>> {
    match name {
        "" | "root" => Ok(Some(0)),
        _ if name.bytes().all(|byte| byte.is_ascii_digit()) => Ok(Some(UserDatabase::default().resolve(name)?.uid)),
        _ => Ok(None),
    }
}
