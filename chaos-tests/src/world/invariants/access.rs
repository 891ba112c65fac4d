//! A user's certificate is accepted until it expires, is revoked or is replaced, and never after that.

use manager::state::Command;
use model::ApiUser;

use super::{Invariant, Observation};
use crate::world::World;

/// Every user that has been created, and whether it has been revoked or replaced since.
#[derive(Debug, Default)]
pub struct Access(Vec<(ApiUser, bool)>);

impl Access {
    fn revoke(&mut self, is_affected: impl Fn(&ApiUser) -> bool) {
        self.0.iter_mut().for_each(|(user, is_revoked)| *is_revoked |= is_affected(user));
    }
}

impl Invariant for Access {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { entry, .. } = observation else { return Ok(()) };
        for command in &entry.commands {
            match command {
                Command::CreateUser { user, .. } => {
                    self.revoke(|earlier| earlier.name == user.name);
                    self.0.push((ApiUser::clone(user), false));
                }
                Command::RevokeUser { name } => self.revoke(|user| user.name == *name),
                Command::RevokeAllUsers => self.revoke(|_| true),
                _ => {}
            }
        }

        for (ApiUser { name, certificate, expires_at, .. }, is_revoked) in &self.0 {
            let is_valid = !is_revoked && entry.now < *expires_at;
            match world.state().users.authenticate(name, certificate, entry.now) {
                Ok(_) if !is_valid => return Err(format!("the old certificate {certificate} is still accepted")),
                Err(reason) if is_valid => return Err(format!("{certificate} is valid but rejected: {reason}")),
                _ => {}
            }
        }
        Ok(())
    }
}
