//! Refuses the deployment of a global service that would run nowhere. It has no task that could fail, so its release
//! would succeed. Single services keep Swarm's meaning, and wait for a node. Pure.

use model::ServiceSpec;

use crate::state::{ApplyError, Command, State};

/// Checks the global services that `commands` add to a stack, or give other constraints.
pub(super) fn check_placement(state: &State, commands: &[Command]) -> Result<(), ApplyError> {
    commands.iter().try_for_each(|command| match command {
        Command::ApplyStack(apply) => apply.stack.services.iter().try_for_each(|spec| check_spec(state, spec)),
        _ => Ok(()),
    })
}

fn check_spec(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let placement = &spec.placement;
    let is_guarded = spec.mode.is_global() && spec.is_swarm() && spec.min_available != Some(0);
    let deployed = state.service_named(&spec.name).filter(|it| !it.removing);
    // A manager that has just started may know no node yet.
    if !is_guarded
        || state.nodes.is_empty()
        || deployed.is_some_and(|it| it.spec.placement.constraints == placement.constraints)
    {
        return Ok(());
    }

    // A node that is down or drained counts, because it may return.
    let mut allowed = state.nodes.values().filter(|node| placement.unmet(node).is_none()).peekable();
    let problem = if allowed.peek().is_none() {
        let constraints = Vec::from_iter(placement.constraints.iter().map(ToString::to_string)).join(" and ");
        format!(
            "no node meets {constraints}. Correct the constraints, or use `orca node update --label-add KEY=VALUE NODE`"
        )
    } else if !allowed.any(|node| placement.supports_platform(node)) {
        format!("its image is only for {}. Build it for your nodes", placement.platforms.join(", "))
    } else {
        return Ok(());
    };

    let reason = format!(
        "it would run nowhere, because {problem}. To wait for a node, set `deploy.x-orca-min-available: 0` in a stack \
         file"
    );
    Err(ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason })
}

#[cfg(test)]
mod tests {
    use model::ServiceMode;

    use super::*;
    use crate::test_fixture::{TestCluster, node, rolling, stack};

    fn global_on(number: u128) -> ServiceSpec {
        let mut spec = ServiceSpec { mode: ServiceMode::Global, ..rolling("web", |_| ()) };
        spec.placement.constraints = vec![format!("node.id=={}", node(number)).parse().unwrap()];
        spec
    }

    #[test]
    fn new_global_service_needs_a_node_unless_it_may_wait() {
        let world = TestCluster::new(2);
        check_spec(&world.state, &global_on(2)).unwrap();

        let error = check_spec(&world.state, &global_on(9)).unwrap_err().to_string();
        assert!(error.contains("no node meets node.id"), "{error}");

        check_spec(&world.state, &ServiceSpec { min_available: Some(0), ..global_on(9) }).unwrap();
    }

    #[test]
    fn stored_service_without_a_node_is_refused_only_other_constraints() {
        let mut world = TestCluster::new(1);
        world.up(stack([global_on(9)])).unwrap();

        check_spec(&world.state, &global_on(9)).unwrap();
        check_spec(&world.state, &global_on(8)).unwrap_err();
    }
}
