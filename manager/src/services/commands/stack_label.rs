//! Stacks that are managed object by object, as `docker stack` does.
//!
//! A network, secret or config with a `stack` is deleted as soon as nothing uses it. One that only has the stack's
//! label is kept, because a Docker client creates it before its services and removes it after them.

use model::{Config, Network, STACK_LABEL, Secret, ServiceSpec};

use super::secrets;
use crate::state::{ApplyError, Draft, State};

/// Makes a new service a member of the stack that its label names.
pub(super) fn join_labelled_stack(state: &State, spec: &mut ServiceSpec) -> Result<(), ApplyError> {
    let Some(member) = spec.labelled_membership() else {
        return Ok(());
    };
    if state.service_of_stack(&member.stack, &member.key).is_some() {
        return Err(ApplyError::Duplicate { kind: "service key", name: member.key });
    }
    spec.stack = Some(member);
    Ok(())
}

/// Lets `stack` manage the networks, secrets and configs that have its label.
pub(crate) fn adopt_labelled(draft: &mut Draft, stack: &str) {
    transfer_labelled(draft, stack, None, Some(stack));
}

/// Keeps the labelled objects of `stack` until they are removed explicitly, or the stack adopts them again.
/// Otherwise they would disappear while `docker stack rm` is about to remove them, which makes it fail.
pub(super) fn release_labelled(draft: &mut Draft, stack: &str) {
    transfer_labelled(draft, stack, Some(stack), None);
}

fn transfer_labelled(draft: &mut Draft, stack: &str, from: Option<&str>, to: Option<&str>) {
    let is_swarm = draft.state.cluster.as_ref().is_some_and(|cluster| cluster.identity.is_some());
    if !is_swarm {
        return;
    }

    macro_rules! transfer {
        ($object:ident, $all:ident, $put:path) => {
            let found = draft.state.$all.values().filter(|it| {
                it.spec.stack.as_deref() == from && it.spec.labels.get(STACK_LABEL).is_some_and(|it| it == stack)
            });
            for mut object in found.map(|it| $object::clone(it)).collect::<Vec<_>>() {
                (object.spec.stack, object.meta) = (to.map(str::to_owned), draft.updated_meta(object.meta));
                $put(draft, object);
            }
        };
    }

    transfer!(Network, networks, Draft::put_network);
    transfer!(Secret, secrets, secrets::put_secret);
    transfer!(Config, configs, secrets::put_config);
}
