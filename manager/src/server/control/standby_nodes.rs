//! Refuses a standby that no node could hold.

use api::rejected_setting::RejectedSetting;
use model::confinement::CONFINED_LABEL;
use model::{Node, ServiceSpec};
use tonic::Status;

use crate::state::{Command, State};

/// Checks the services to which `commands` add a standby, or whose constraints they change.
pub(super) fn check(state: &State, commands: &[Command]) -> Result<(), Status> {
    commands.iter().try_for_each(|command| match command {
        Command::ApplyStack(apply) => apply.stack.services.iter().try_for_each(|spec| check_spec(state, spec)),
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => check_spec(state, spec),
        _ => Ok(()),
    })
}

fn check_spec(state: &State, spec: &ServiceSpec) -> Result<(), Status> {
    let placement = &spec.placement;
    let deployed = state.service_named(&spec.name).filter(|it| !it.removing).map(|it| &it.spec);
    // The loss of a node must not block the release that deals with it.
    let same_nodes = deployed.filter(|it| it.placement.constraints == placement.constraints);
    let has_standby =
        |it: &ServiceSpec, name: &str| it.volume_policies.get(name).is_some_and(|it| it.standby.is_some());
    let is_new = |name: &&String| has_standby(spec, name) && !same_nodes.is_some_and(|it| has_standby(it, name));
    let mut names = spec.volume_policies.keys().filter(is_new);
    let Some(name) = names.find(|name| !may_have_survived(state, name)) else { return Ok(()) };

    // A node that is down or drained counts, because it may return.
    let members = Vec::from_iter(state.nodes.values().filter(|node| !state.has_left(node)));
    let granted =
        spec.labels.get(CONFINED_LABEL).map(|stack| state.grants_of(stack).nodes.as_slice()).unwrap_or_default();
    let is_allowed = |node: &&&Node| {
        placement.unmet(node).is_none() && placement.supports_platform(node) && granted.iter().all(|it| it.is_met(node))
    };
    if members.iter().filter(is_allowed).count() > 1 {
        return Ok(());
    }

    let problem = if members.len() > 1 {
        format!("service {} may run on fewer than two nodes. Allow another one in its constraints", spec.name)
    } else {
        "there is no other node. Add one with `orca node add USER@HOST`".into()
    };
    let mut status = Status::invalid_argument(format!(
        "volume {name:.255}: no node could hold its standby copy, because {problem}, or use a backup instead"
    ));
    RejectedSetting { kind: "volume", name, attributes: model::STANDBY_ATTRIBUTE, value: "" }.attach(&mut status);
    Err(status)
}

/// Returns whether the only node has the volume from before this cluster, as the survivor of two servers does. Its
/// files must deploy unchanged.
fn may_have_survived(state: &State, template: &str) -> bool {
    let is_match =
        |name: &str| template.split_once("{{").map_or(name == template, |(start, _)| name.starts_with(start));
    let has_volume =
        |node: &Node| node.description.volumes.iter().any(|name| is_match(name) && state.volumes.is_spare(name, node));
    state.nodes.len() == 1 && state.nodes.values().any(has_volume)
}

#[cfg(test)]
mod tests {
    use model::{Mount, MountSource, StandbyPolicy};

    use super::*;
    use crate::test_fixture::{TestCluster, node, rolling, stack};

    fn database(constraint: Option<String>) -> ServiceSpec {
        let source =
            MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
        let mut spec = rolling("db", |_| ());
        spec.container.mounts.push(Mount { target: "/data".into(), read_only: false, source });
        spec.volume_policies.entry("data".into()).or_default().standby = Some(StandbyPolicy::default());
        spec.placement.constraints.extend(constraint.map(|it| it.parse::<model::Constraint>().unwrap()));
        spec
    }

    #[test]
    fn new_standby_needs_two_nodes_that_the_service_may_use() {
        let pair = TestCluster::new(2);
        check_spec(&pair.state, &database(None)).unwrap();

        let pinned = check_spec(&pair.state, &database(Some(format!("node.id=={}", node(1))))).unwrap_err();
        assert!(pinned.message().contains("fewer than two nodes"), "{pinned}");

        let alone = check_spec(&TestCluster::new(1).state, &database(None)).unwrap_err();
        assert!(alone.message().contains("there is no other node"), "{alone}");
    }

    #[test]
    fn standby_that_has_lost_its_node_blocks_no_release() {
        let mut world = TestCluster::new(1);
        world.up(stack([database(None)])).unwrap();

        check_spec(&world.state, &database(None)).unwrap();
    }
}
