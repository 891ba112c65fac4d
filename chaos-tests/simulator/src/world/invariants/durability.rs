//! Durability: an acknowledged change persists until a user makes another one. No leader loses or modifies a declared
//! spec, except by rolling back a canary, or an update whose `failure_action` asks for it.

use std::collections::BTreeMap;

use manager::state::{Command, State, Verdict};
use model::{FailureAction, ServiceSpec};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

/// The service specs of each stack, as recorded right after the last user change.
#[derive(Debug, Default)]
pub struct Durability(BTreeMap<String, Vec<ServiceSpec>>);

impl Invariant for Durability {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let state = world.state();
        let is_due = match observation {
            Observation::Entry { .. } => world.is_full_check_due(),
            Observation::Converged => true,
            Observation::Restored => {
                self.0.iter_mut().for_each(|(name, specs)| *specs = declared(state, name).cloned().collect());
                false
            }
            _ => return Ok(()),
        };

        if let Observation::Entry { entry, author: Author::User, .. } = observation {
            for command in &entry.commands {
                match command {
                    Command::ApplyStack(apply) => {
                        let name = &apply.stack.name;
                        self.0.insert(name.clone(), declared(state, name).cloned().collect());
                    }
                    Command::RollbackStack { stack, .. } => {
                        self.0.insert(stack.clone(), declared(state, stack).cloned().collect());
                    }
                    Command::CreateService { spec, .. } if let Some(stack) = spec.owning_stack() => {
                        self.0
                            .entry(stack.into())
                            .and_modify(|specs| *specs = declared(state, stack).cloned().collect());
                    }
                    Command::RemoveStack { stack, .. } => drop(self.0.remove(stack)),
                    _ => {}
                }
            }
        }

        if let Observation::Entry { before, entry, author, .. } = observation {
            for name in entry.commands.iter().filter_map(|command| updated_stack(before, *author, command)) {
                self.0.entry(name.clone()).and_modify(|specs| *specs = declared(state, name).cloned().collect());
            }
        }

        for stack in observation.expired_previews() {
            self.0.remove(stack);
        }

        if !is_due {
            return Ok(());
        }

        let lost =
            |(name, specs): (&String, &Vec<ServiceSpec>)| (!declared(state, name).eq(specs)).then(|| name.clone());
        match self.0.iter().find_map(lost) {
            Some(name) => Err(format!("stack {name} differs from the last acknowledged change")),
            None => Ok(()),
        }
    }
}

/// Returns the stack that `command` changes, if `author` may make that change.
fn updated_stack<'a>(before: &'a State, author: Author, command: &'a Command) -> Option<&'a String> {
    if let Command::SettleRelease { stack, verdict: Verdict::RollBack { .. }, .. } = command {
        return Some(stack);
    }

    let (Command::UpdateService { service, .. }
    | Command::RollbackService { service, .. }
    | Command::WithdrawService { service, .. }) = command
    else {
        return None;
    };
    let service = before.services.get(service)?;
    let is_requested =
        service.spec.update_config().is_some_and(|update| update.failure_action == FailureAction::Rollback);
    let rolls_back = (is_requested || service.is_in_canary()) && matches!(command, Command::RollbackService { .. });
    let member = service.spec.stack.as_ref()?;
    (author == Author::User || rolls_back).then_some(&member.stack)
}

fn declared<'a>(state: &'a State, stack: &str) -> impl Iterator<Item = &'a ServiceSpec> {
    state.services_of_stack(stack).filter(|service| !service.removing && !service.retiring).map(|service| &service.spec)
}
