//! Keeps trusting a `backend_ca` that a release replaces, because the tasks of the serving revision still have
//! certificates from it, and come back if the release fails.

use model::{Service, ServiceSpec};

use super::{ApplyError, Draft};
use crate::state::State;

/// The most former versions of one secret. The oldest stay, because they belong to the last revisions that worked.
const FORMER_MAX: usize = 2;

impl Draft<'_> {
    /// Adds to [`Service::former_cas`] what the new release of `stack` has replaced. Call this once it is recorded.
    pub(super) fn keep_former_cas(&mut self, before: &State, stack: &str) -> Result<(), ApplyError> {
        let after = self.state.clone();
        for old in before.services_of_stack(stack).filter(|it| ca_names(it).next().is_some()) {
            let cas = ca_names(old).filter_map(|name| before.secret_named(name));
            let replaced = cas.filter(|ca| after.secret(ca.id).is_some_and(|it| it.superseded));

            self.amend_service(old.id, |service| {
                for ca in replaced {
                    let has_room = after.former_cas(service, &ca.spec.name).count() < FORMER_MAX;
                    if service.has_candidate() && has_room && !service.former_cas.contains(&ca.id) {
                        service.former_cas.push(ca.id);
                    }
                }
                drop_unneeded(&after, service);
            });
        }

        let has_former = self.state.services_of_stack(stack).any(|it| !it.former_cas.is_empty());
        if has_former { self.check_size_of_routes() } else { Ok(()) }
    }

    /// Drops the former CAs that are no longer needed. Call this once, after an entry.
    pub(super) fn update_former_cas(&mut self, before: &State) {
        for id in self.changed_services(before) {
            if self.state.services.get(&id).is_some_and(|it| !it.former_cas.is_empty()) {
                let after = self.state.clone();
                self.amend_service(id, |service| drop_unneeded(&after, service));
            }
        }
    }
}

fn ca_names(service: &Service) -> impl Iterator<Item = &String> {
    service.claimed_routes().filter_map(|route| route.options.backend_ca.as_ref())
}

fn drop_unneeded(state: &State, service: &mut Service) {
    let names = ca_names(service).filter(|_| !serves_as_deployed(state, service));
    let needed = Vec::from_iter(names.flat_map(|name| state.former_cas(service, name)).map(|ca| ca.id));
    service.former_cas.retain(|id| needed.contains(id));
}

/// Returns whether the service serves the spec that was deployed together with the current secrets.
fn serves_as_deployed(state: &State, service: &Service) -> bool {
    let release = service.spec.stack.as_ref().and_then(|member| state.releases.get(&member.stack)?.back());
    let deployed = release.filter(|it| it.rollback_of == 0).into_iter().flat_map(|it| &it.services);
    let mut own = deployed.filter(|spec| spec.name == service.spec.name);

    state.has_succeeded(service)
        && own.any(|spec| service.spec.has_same_settings(&ServiceSpec { mode: service.spec.mode, ..spec.clone() }))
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
        deploy(&mut world, "new", &cas[1]);
        assert_eq!(trusted(&world, &cas), [true, true]);

        world.finish();
        assert_eq!(trusted(&world, &cas), [false, true]);
        assert_eq!(world.state.secrets.len(), 1);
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
