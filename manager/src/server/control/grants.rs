//! Changes and lists the grants of stacks.

use std::collections::BTreeSet;

use api::control::{ListGrantsResponse, StackGrants};
use model::grants::{GrantChange, Resource};
use tonic::{Response, Status};

use super::ControlApi;
use crate::state::{Command, State};
use crate::users::deployer::usage;

/// Applies a change, and returns the stack's grants.
pub async fn change(api: &ControlApi, change: GrantChange) -> Result<Response<StackGrants>, Status> {
    let stack = change.stack.clone();
    api.propose(Command::ChangeGrants(Box::new(change))).await?;
    api.read(tonic::Request::new(stack), |state, stack| Ok(describe(state, &stack))).await
}

/// Lists the grants of `stack`, or of every stack that has grants or a deployer.
pub fn list(state: &State, scope: &model::access::ReadScope, stack: Option<&String>) -> ListGrantsResponse {
    let deployers = state.users.by_name.values().filter(|user| user.role == model::access::Role::Deployer);
    let stacks = match stack {
        Some(stack) => BTreeSet::from([stack]),
        None => state.grants.keys().chain(deployers.flat_map(|user| &user.stacks)).collect(),
    };
    let visible = stacks.into_iter().filter(|stack| scope.includes(Some(stack)));
    ListGrantsResponse { stacks: visible.map(|stack| describe(state, stack)).collect() }
}

fn describe(state: &State, stack: &str) -> StackGrants {
    StackGrants {
        stack: stack.to_owned(),
        grants: Some(state.grants_of(stack).into()),
        networks: state.networks_shared_with(stack).map(|network| network.spec.name.clone()).collect(),
        usage: Resource::ALL.map(|resource| (resource.to_string(), usage(state, stack, resource))).into(),
    }
}
