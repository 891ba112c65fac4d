//! The managers never delete a secret that no stack manages and no user has removed, even if it has a stack's label.

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct UnownedSecrets;

impl Invariant for UnownedSecrets {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, .. } = observation else { return Ok(()) };
        let mut unowned = before.secrets.values().filter(|secret| secret.spec.stack.is_none() && !secret.superseded);
        match unowned.find(|secret| !world.state().secrets.contains_key(&secret.id)) {
            Some(secret) => Err(format!("secret {} was deleted although no stack manages it", secret.spec.name)),
            None => Ok(()),
        }
    }
}
