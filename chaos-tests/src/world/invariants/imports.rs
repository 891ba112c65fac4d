//! An import changes the state only if a user has approved its exact content, and each approval is used once.

use std::collections::BTreeSet;

use manager::state::Command;
use manager::state::codec::import_id;

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

/// The import IDs that users have approved and that have not been used yet.
#[derive(Debug, Default)]
pub struct Imports(BTreeSet<String>);

impl Invariant for Imports {
    fn check(&mut self, _: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, entry, author, .. } = observation else { return Ok(()) };
        for command in &entry.commands {
            match command {
                Command::SetImportApproval { id, approved: true } if *author == Author::User => {
                    self.0.insert(id.clone());
                }
                Command::SetImportApproval { id, approved: false } => {
                    self.0.remove(id);
                }
                Command::ImportProjects { node, projects } => {
                    let address = before.nodes.get(node).map_or("", |node| &node.address);
                    if !self.0.remove(&import_id(address, projects)) {
                        return Err(format!("node {node} imported {} without approval", projects.summary()));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
