//! Keeps trusting a `backend_ca` that a release replaces, because the tasks of the serving revision still have
//! certificates from it, and come back if the release fails.

use std::collections::BTreeSet;

use model::{Secret, UpdateOrder};

use super::{ApplyError, Draft};
use crate::state::State;
use crate::state::certificates::ca_names;

/// The most former versions of one secret. The oldest stay, because they belong to the last revisions that worked.
const FORMER_MAX: usize = 2;

impl Draft<'_> {
    /// Adds to [`model::Service::former_cas`] what the new release of `stack` has replaced.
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

    /// Rejects a rollback that would stop the service's tasks for a revision that the proxies may no longer trust.
    pub(super) fn check_rollback_ca(&self, name: &str) -> Result<(), ApplyError> {
        let service = self.state.service_named(name).filter(|it| it.active_config().order == UpdateOrder::StopFirst);
        let Some(ca) = service.and_then(|it| self.state.ca_newer_than_rollback(it)) else { return Ok(()) };

        let reason = format!(
            "backend_ca {ca} has changed since the earlier revision was deployed, and a rollback would stop the \
             current tasks before it could test that revision's certificate; deploy the earlier stack file instead, \
             with a CA that matches"
        );
        Err(ApplyError::Invalid { kind: "service", name: name.to_owned(), reason })
    }

    /// Drops the former CAs that are no longer needed. Call this once, after an entry.
    pub(super) fn update_former_cas(&mut self, before: &State) {
        let after = self.state.clone();
        let changed = self.changed_services(before);
        let members = changed.iter().filter_map(|id| after.services.get(id)?.spec.stack.as_ref());

        for stack in BTreeSet::from_iter(members.map(|member| &member.stack)) {
            for service in after.services_of_stack(stack).filter(|it| !it.former_cas.is_empty()) {
                let is_needed = |ca: &Secret| {
                    let is_retired = after.retires_ca(service.serving_spec(), ca) && after.has_converged(stack);
                    ca_names(service).any(|name| *name == ca.spec.name) && !is_retired
                };
                self.amend_service(service.id, |it| {
                    it.former_cas.retain(|id| after.secret(*id).is_some_and(is_needed))
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{FailureAction, ServiceSpec, Stack, TaskState, UpdateOrder};

    use crate::state::{Command, IdSource};
    use crate::test_fixture::{STACK, TestCluster, rolling, secret, stack};

    fn new_ca() -> String {
        let pair = rcgen::generate_simple_self_signed(["web".to_owned()]).unwrap();
        api::identity::to_pem(pair.cert.der())
    }

    fn deploy(world: &mut TestCluster, image: &str, ca: &str) {
        deploy_with(world, image, ca, |_| ());
    }

    fn deploy_with(world: &mut TestCluster, image: &str, ca: &str, change: fn(&mut ServiceSpec)) {
        let mut web = rolling("web", |update| update.failure_action = FailureAction::Rollback);
        web.routes = vec!["host=a.test,target=443,protocol=https,backend-ca=ca,backend-name=web".parse().unwrap()];
        web.container.image = image.into();
        web.rollback.get_or_insert_default().order = UpdateOrder::StartFirst;
        change(&mut web);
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

    fn checked(world: &TestCluster, cas: &[String; 2]) -> Option<[bool; 2]> {
        let checks = world.state.tls_checks(world.service("web"))?;
        Some(cas.each_ref().map(|ca| checks.cas["ca"].contains(ca)))
    }

    #[test]
    fn candidate_is_checked_against_the_cas_that_outlast_its_update() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "oldest", &cas[0]);
        world.finish();
        deploy(&mut world, "old", &cas[0]);
        world.finish();
        assert_eq!(checked(&world, &cas), None);

        deploy(&mut world, "new", &cas[1]);
        assert_eq!(checked(&world, &cas), Some([false, true]));

        world.apply([Command::RollbackStack { stack: STACK.into(), release: 1, ids: IdSource::new(9) }]);
        assert_eq!(checked(&world, &cas), Some([true, true]));
        world.finish();
        assert_eq!(trusted(&world, &cas), [true, true]);

        deploy(&mut world, "new", &cas[1]);
        world.finish();
        world.apply([Command::RollbackStack { stack: STACK.into(), release: 2, ids: IdSource::new(10) }]);
        assert_eq!(checked(&world, &cas), Some([false, true]));
    }

    #[test]
    fn stop_first_rollback_does_not_cross_a_change_of_the_ca() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        let release = |world: &mut TestCluster, image, ca: usize| {
            deploy_with(world, image, &cas[ca], |web| web.rollback.as_mut().unwrap().order = UpdateOrder::StopFirst);
            world.finish();
        };
        let to_release = |release| Command::RollbackStack { stack: STACK.into(), release, ids: IdSource::new(9) };
        release(&mut world, "old", 0);
        release(&mut world, "new", 1);

        let web = world.service("web");
        let to_previous =
            Command::RollbackService { service: web.id, failed: None, expected_version: web.meta.version };
        for rollback in [to_previous, to_release(1)] {
            let error = world.try_apply([rollback]).unwrap_err().to_string();
            assert!(error.contains("backend_ca ca has changed"), "{error}");
        }

        release(&mut world, "newest", 1);
        world.apply([to_release(2)]);
    }

    #[test]
    fn new_backend_name_applies_only_after_an_update_has_tested_it() {
        let ca = new_ca();
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &ca);
        world.finish();

        deploy_with(&mut world, "old", &ca, |web| web.routes[0].options.backend_name = Some("typo".into()));
        let web = world.service("web");
        assert_eq!(web.served_routes()[0].options.backend_name.as_deref(), Some("web"));
        assert_eq!(world.state.tls_checks(web).unwrap().targets.first().unwrap().name.as_deref(), Some("typo"));
    }

    #[test]
    fn ca_that_changes_alone_is_replaced_immediately() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        world.finish();

        deploy(&mut world, "old", &cas[1]);
        assert_eq!(trusted(&world, &cas), [false, true]);
    }
}
