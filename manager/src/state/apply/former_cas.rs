//! Keeps trusting a `backend_ca` that a release replaces, because the tasks of the serving revision still have
//! certificates from it, and come back if the release fails.

use std::collections::BTreeSet;

use model::{Secret, Service};

use super::Draft;
use crate::state::State;
use crate::state::certificates::ca_names;

/// The most former versions of one secret. The oldest stay, because they belong to the last revisions that worked.
const FORMER_MAX: usize = 2;

impl Draft<'_> {
    /// Adds to [`Service::former_cas`] what the new release of `stack` has replaced.
    pub(super) fn keep_former_cas(&mut self, before: &State, stack: &str) {
        let after = self.state.clone();
        for old in before.services_of_stack(stack).filter(|it| ca_names(it).next().is_some()) {
            let cas = ca_names(old).filter_map(|name| before.secret_named(name));
            let replaced = cas.filter(|ca| after.secret(ca.id).is_some_and(|it| it.superseded));

            self.amend_service(old.id, |service| {
                for ca in replaced {
                    let earlier = Vec::from_iter(before.former_cas(old, &ca.spec.name).map(|it| it.id));
                    if !service.has_candidate() {
                        service.former_cas.retain(|id| !earlier.contains(id));
                    } else if earlier.len() < FORMER_MAX && !service.former_cas.contains(&ca.id) {
                        service.former_cas.push(ca.id);
                    }
                }
            });
        }
    }

    /// Drops the former CAs that are no longer needed. Call this once, after an entry.
    pub(super) fn update_former_cas(&mut self, before: &State) {
        let after = self.state.clone();
        let changed = self.changed_services(before);
        let members = changed.iter().filter_map(|id| after.services.get(id)?.spec.stack.as_ref());

        for stack in BTreeSet::from_iter(members.map(|member| &member.stack)) {
            for service in after.services_of_stack(stack).filter(|it| !it.former_cas.is_empty()) {
                let is_needed = |ca: &Secret| {
                    ca_names(service).any(|name| *name == ca.spec.name) && !has_moved_on(&after, stack, service, ca)
                };
                self.amend_service(service.id, |it| {
                    it.former_cas.retain(|id| after.secret(*id).is_some_and(is_needed))
                });
            }
        }
    }
}

/// Returns whether a deployment of `stack` has succeeded, and has changed the containers that last worked with `ca`.
fn has_moved_on(state: &State, stack: &str, service: &Service, ca: &Secret) -> bool {
    let mut releases = state.releases.get(stack).into_iter().flatten();
    let is_deployed = releases.next_back().is_some_and(|it| it.rollback_of == 0) && state.has_converged(stack);

    let proven = releases.rfind(|it| it.converged && it.at < ca.meta.updated_at);
    let spec = proven.and_then(|release| release.services.iter().find(|spec| spec.name == service.spec.name));
    is_deployed && spec.is_none_or(|spec| spec.containers().ne(service.serving_spec().containers()))
}

#[cfg(test)]
mod tests {
    use model::{FailureAction, Stack, TaskState};

    use crate::state::{Command, IdSource};
    use crate::test_fixture::{STACK, TestCluster, rolling, secret, stack};

    fn new_ca() -> String {
        let pair = rcgen::generate_simple_self_signed(["web".to_owned()]).unwrap();
        api::identity::to_pem(pair.cert.der())
    }

    fn deploy(world: &mut TestCluster, image: &str, ca: &str) {
        let mut web = rolling("web", |update| update.failure_action = FailureAction::Rollback);
        web.routes = vec!["host=a.test,target=443,protocol=https,backend-ca=ca,backend-name=web".parse().unwrap()];
        web.container.image = image.into();
        world.shift_clock(1_000_000);
        world.up(Stack { secrets: vec![secret("ca", ca)], ..stack([web]) }).unwrap();
    }

    fn trusted(world: &TestCluster, cas: &[String; 2]) -> [bool; 2] {
        let files = world.state.host_credentials("a.test").public_files;
        cas.each_ref().map(|ca| String::from_utf8_lossy(files["ca"].reveal()).contains(ca))
    }

    #[test]
    fn replaced_ca_is_trusted_until_a_deployment_succeeds() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        world.finish();

        deploy(&mut world, "bad", &cas[1]);
        assert_eq!(trusted(&world, &cas), [true, true]);
        world.converge();
        let bad = world.live("web").into_iter().find(|task| task.spec.container.image == "bad").unwrap();
        world.exit(&bad, TaskState::Failed, 1);
        world.finish();
        assert_eq!(world.service("web").spec.container.image, "old");
        assert_eq!(trusted(&world, &cas), [true, true]);

        world.apply([Command::RollbackStack { stack: STACK.into(), release: 1, ids: IdSource::new(9) }]);
        world.finish();
        deploy(&mut world, "old", &cas[1]);
        world.finish();
        deploy(&mut world, "new", &cas[1]);
        assert_eq!(trusted(&world, &cas), [true, true]);

        world.finish();
        assert_eq!(trusted(&world, &cas), [false, true]);
        assert_eq!(world.state.secrets.len(), 1);

        let before = world.state.clone();
        world.apply([Command::RollbackStack { stack: STACK.into(), release: 1, ids: IdSource::new(10) }]);
        assert!(crate::warnings::between(&before, &world.state).concat().contains("backend_ca ca"));
    }

    #[test]
    fn ca_that_changes_alone_is_replaced_at_once() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        world.finish();

        deploy(&mut world, "old", &cas[1]);
        assert_eq!(trusted(&world, &cas), [false, true]);
    }
}
