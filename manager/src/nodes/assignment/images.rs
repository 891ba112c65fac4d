//! Defines the images that the cluster needs, which nodes do not delete.

use std::collections::{BTreeMap, BTreeSet};

use model::{Service, ServiceSpec};

use crate::state::State;

/// Returns the references of all needed images, each with the name of one service that needs it.
pub(super) fn needed(state: &State) -> BTreeMap<String, String> {
    let current = state.services.values().flat_map(of_service);
    let released = state.releases.keys().flat_map(|stack| of_releases(state, stack));

    let backed_up = state.backup_images.iter().map(|(image, service)| (image.as_str(), service.as_str()));
    let backed_up = backed_up.filter(|(_, service)| state.service_named(service).is_some_and(keeps_images));

    let mut needed = BTreeMap::new();
    for (image, service) in current.chain(released).chain(backed_up) {
        if !needed.contains_key(image) {
            needed.insert(image.to_owned(), service.to_owned());
        }
    }
    needed
}

/// Returns the images of all revisions of `service`, each with the service's name. An earlier one may
/// run again.
pub(super) fn of_service(service: &Service) -> BTreeSet<(&str, &str)> {
    if !keeps_images(service) {
        return BTreeSet::new();
    }
    service.specs().flat_map(of_spec).collect()
}

/// Returns the images of all kept releases of `stack`, each with its service's name. A rollback may name any of them.
pub(super) fn of_releases<'a>(state: &'a State, stack: &str) -> BTreeSet<(&'a str, &'a str)> {
    state.releases_of(stack).flat_map(|release| &release.services).flat_map(of_spec).collect()
}

/// Returns whether `service` protects its images. Compose projects do not, because they follow Docker's rules.
fn keeps_images(service: &Service) -> bool {
    service.spec.is_swarm() && !service.removing
}

fn of_spec(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &str)> {
    spec.images().map(|image| (image, spec.name.as_str()))
}

#[cfg(test)]
mod tests {
    use crate::nodes::assignment::test_agents::TestAgents;
    use crate::state::{Command, MAX_RELEASES};
    use crate::test_fixture::{TestCluster, node, rolling, service, stack};

    #[test]
    fn nodes_learn_the_images_of_all_kept_releases_and_of_the_last_backup() {
        let mut world = TestCluster::new(1);
        let mut agents = TestAgents::new([node(1)].into_iter());
        let image = |number: usize| format!("app:{number:02}");
        let mut deploy = |world: &mut TestCluster, number: usize| {
            let mut web = rolling("web", |_| ());
            web.container.image = image(number);
            world.up(stack([web])).unwrap();
            world.finish();
            agents.sync(&world.state);
            Vec::from_iter(agents.sessions[0].1.own().images.keys().cloned())
        };

        for number in 1..=MAX_RELEASES {
            assert_eq!(deploy(&mut world, number), Vec::from_iter((1..=number).map(image)));
        }
        assert_eq!(deploy(&mut world, 11), Vec::from_iter((2..=11).map(image)));

        world.apply([Command::RecordBackup]);
        for number in 12..30 {
            deploy(&mut world, number);
        }
        assert_eq!(deploy(&mut world, 30), Vec::from_iter([11].into_iter().chain(21..=30).map(image)));
    }

    #[test]
    fn compose_project_needs_no_images() {
        let mut world = TestCluster::new(1);
        world.up(stack([service("web")])).unwrap();
        assert!(super::needed(&world.state).is_empty());
    }
}
