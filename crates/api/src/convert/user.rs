//! Conversions for users.

use model::Timestamp;

use super::{parse_field, strings};
use crate::{Error, types};

impl From<model::ApiUser> for types::ApiUser {
    fn from(user: model::ApiUser) -> Self {
        let model::ApiUser { name, role, stacks, certificate, created_at, expires_at } = user;
        let role = role.to_string();
        let stacks = strings(stacks);
        Self { name, role, stacks, certificate, created_at: created_at.0, expires_at: expires_at.0 }
    }
}

impl TryFrom<types::ApiUser> for model::ApiUser {
    type Error = Error;

    fn try_from(user: types::ApiUser) -> Result<Self, Error> {
        let types::ApiUser { name, role, stacks, certificate, created_at, expires_at } = user;
        let role = parse_field("ApiUser.role", role)?;
        let stacks = stacks.into_iter().collect();
        Ok(Self {
            name,
            role,
            stacks,
            certificate,
            created_at: Timestamp(created_at),
            expires_at: Timestamp(expires_at),
        })
    }
}
