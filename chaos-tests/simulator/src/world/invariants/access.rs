//! A user's certificate is accepted until it expires, is revoked or replaced, or its overlap ends, and never later.

use manager::state::Command;
use model::{ApiUser, Timestamp, UserCertificate};

use super::{Invariant, Observation};
use crate::world::World;

/// Every user that has been created or renewed, and whether it has been revoked or replaced since.
#[derive(Debug, Default)]
pub struct Access(Vec<(ApiUser, bool)>);

impl Access {
    fn renew(&mut self, name: &str, new: &UserCertificate, overlap_until: Option<Timestamp>) {
        let mut renewed = None;
        for (user, _) in self.0.iter_mut().filter(|(user, _)| user.name == name) {
            user.expires_at = overlap_until.unwrap_or(user.expires_at).min(user.expires_at);
            renewed = Some(ApiUser { certificate: new.pem.clone(), expires_at: new.expires_at, ..user.clone() });
        }
        self.0.extend(renewed.map(|user| (user, false)));
    }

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
                Command::RenewUser { name, certificate, overlap_until, .. } => {
                    self.renew(name, certificate, *overlap_until);
                    // A renewal deletes expired certificates, so a leader with an earlier clock rejects them too.
                    self.revoke(|user| {
                        user.name == *name && user.certificate != certificate.pem && user.expires_at <= entry.now
                    });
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
