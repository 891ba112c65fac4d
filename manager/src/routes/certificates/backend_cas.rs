//! Records in each revision the versions of `backend_ca` that verify its tasks.

use model::{BackendCa, Secret, Service, ServiceSpec};

use crate::state::State;

fn describe(secret: &Secret) -> BackendCa {
    let certificates = sys::tls::parse_certificates(secret.spec.data.reveal());
    BackendCa {
        name: secret.spec.name.clone(),
        id: secret.id,
        certificates: certificates.iter().map(|it| hex::encode(api::identity::digest_of(it))).collect(),
    }
}

/// Pins the current version of each `backend_ca` in `spec`, and the `kept` versions of the same secrets.
pub(crate) fn pin_backend_cas<'a>(
    state: &State,
    spec: &mut ServiceSpec,
    kept: impl IntoIterator<Item = &'a BackendCa>,
) {
    let names = spec.backend_ca_names();
    let kept = kept.into_iter().filter(|ca| names.contains(ca.name.as_str())).cloned();
    let current = names.iter().filter_map(|name| state.secret_named(name)).map(describe);
    spec.backend_cas = kept.chain(current).collect();
}

/// Pins the CAs of a spec from an earlier release. A certificate that is no longer trusted may have been revoked,
/// so it does not come back.
pub(crate) fn restore_backend_cas(state: &State, spec: &mut ServiceSpec, service: Option<&Service>) {
    let released = std::mem::take(&mut spec.backend_cas);
    let was_used = |ca: &BackendCa| released.iter().any(|it| !it.certificates.is_disjoint(&ca.certificates));

    let trusted = service.into_iter().flat_map(|it| state.trusted_cas(it));
    let kept = Vec::from_iter(trusted.filter_map(|id| state.secret(id)).map(describe).filter(was_used));
    pin_backend_cas(state, spec, &kept);
}

#[cfg(test)]
mod tests {
    use model::{FailureAction, ServiceSpec, Stack, TaskState, UpdateOrder};

    use crate::state::{Command, IdSource};
    use crate::test_fixture::{STACK, TestCluster, rolling, secret, stack};

    const ROUTE: &str = "host=a.test,target=443,protocol=https,backend-ca=ca,backend-name=web";

    fn new_ca() -> String {
        let pair = rcgen::generate_simple_self_signed(["web".to_owned()]).unwrap();
        api::identity::to_pem(pair.cert.der())
    }

    fn deploy(world: &mut TestCluster, image: &str, ca: &str) {
        deploy_with(world, image, ca, |_| ());
    }

    fn deploy_with(world: &mut TestCluster, image: &str, ca: &str, change: fn(&mut ServiceSpec)) {
        let mut web = rolling("web", |update| update.failure_action = FailureAction::Rollback);
        web.routes = vec![ROUTE.parse().unwrap()];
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
        assert_eq!(trusted(&world, &cas), [true, false], "the rollback restores the secret");

        deploy(&mut world, "new", &cas[1]);
        assert_eq!(trusted(&world, &cas), [true, true]);

        world.finish();
        assert_eq!(trusted(&world, &cas), [false, true]);
    }

    fn checked(world: &TestCluster, cas: &[String; 2]) -> Option<[bool; 2]> {
        let checks = world.state.tls_checks(world.service("web"))?;
        Some(cas.each_ref().map(|ca| checks.cas["ca"].contains(ca)))
    }

    #[test]
    fn target_is_checked_against_the_cas_that_outlast_its_update() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "oldest", &cas[0]);
        world.finish();
        deploy(&mut world, "old", &cas[0]);
        world.finish();
        assert_eq!(checked(&world, &cas), None);

        deploy(&mut world, "new", &cas[1]);
        assert_eq!(checked(&world, &cas), Some([false, true]));

        world.apply([Command::RollbackStack {
            stack: STACK.into(),
            release: 1,
            secrets: model::RollbackSecrets::Keep,
            ids: IdSource::new(9),
        }]);
        assert_eq!(checked(&world, &cas), Some([true, true]));
        world.finish();
        assert_eq!(trusted(&world, &cas), [true, true]);

        deploy(&mut world, "new", &cas[1]);
        world.finish();
        world.apply([Command::RollbackStack {
            stack: STACK.into(),
            release: 2,
            secrets: model::RollbackSecrets::Keep,
            ids: IdSource::new(10),
        }]);
        assert_eq!(checked(&world, &cas), Some([false, true]));
    }

    #[test]
    fn rollback_of_a_service_restores_its_ca() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        world.finish();
        deploy(&mut world, "new", &cas[1]);
        world.finish();

        world.roll_back("web").unwrap();
        assert_eq!(checked(&world, &cas), Some([true, true]));
    }

    #[test]
    fn replaced_ca_is_deleted_once_nothing_can_need_it() {
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &new_ca());
        world.finish();

        let ca = new_ca();
        for number in 0..10 {
            deploy(&mut world, &format!("new{number}"), &ca);
            world.finish();
        }
        assert_eq!(world.state.secrets.len(), 1);
    }

    #[test]
    fn new_backend_name_applies_only_after_an_update_has_tested_it() {
        let ca = new_ca();
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &ca);
        world.finish();

        deploy_with(&mut world, "old", &ca, |web| web.routes[0].options.backend_name = Some("typo".into()));
        let web = world.service("web");
        assert_eq!(web.served_routes().next().unwrap().options.backend_name.as_deref(), Some("web"));
        assert_eq!(world.state.tls_checks(web).unwrap().targets.first().unwrap().name.as_deref(), Some("typo"));
    }

    #[test]
    fn ca_that_changes_without_the_containers_is_tested_and_then_replaces_the_old_one() {
        let changes: [fn(&mut ServiceSpec); 2] =
            [|_| (), |web| web.routes[0].options.backend_name = Some("new".into())];
        for change in changes {
            let cas = [new_ca(), new_ca()];
            let mut world = TestCluster::new(1);
            deploy(&mut world, "old", &cas[0]);
            world.finish();

            deploy_with(&mut world, "old", &cas[1], change);
            assert_eq!(checked(&world, &cas), Some([false, true]));
            assert_eq!(trusted(&world, &cas), [true, true]);

            world.finish();
            assert_eq!(trusted(&world, &cas), [false, true]);
        }
    }

    #[test]
    fn new_service_is_tested_until_a_task_has_served() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        assert_eq!(checked(&world, &cas), Some([true, false]));

        world.finish();
        assert_eq!(checked(&world, &cas), None);
    }

    #[test]
    fn port_that_begins_to_need_tls_is_tested() {
        let with_route = |text: &str| ServiceSpec { routes: vec![text.parse().unwrap()], ..rolling("web", |_| ()) };
        let insecure = with_route("host=a.test,target=443,protocol=https,backend-insecure");

        assert!(with_route("host=a.test,target=443").needs_recreate(&insecure));
        assert!(!with_route(ROUTE).needs_recreate(&insecure));
    }

    #[test]
    fn added_certificate_replaces_no_task() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        world.finish();

        deploy(&mut world, "old", &cas.concat());
        assert_eq!(world.service("web").spec_version, 1);
        assert_eq!(trusted(&world, &cas), [true, true]);
    }

    #[test]
    fn rollback_that_keeps_the_tasks_drops_no_ca_without_a_test() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        world.finish();
        deploy(&mut world, "old", &cas.concat());
        world.roll_back("web").unwrap();
        world.finish();

        deploy(&mut world, "old", &cas[0]);
        assert_eq!(checked(&world, &cas), Some([true, false]));
        assert_eq!(trusted(&world, &cas), [true, true]);
    }

    #[test]
    fn scaling_does_not_repeat_a_failed_rotation() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        // A rollback of the whole release would restore the secret too.
        let pauses: fn(&mut ServiceSpec) = |web| {
            web.update_config_mut().unwrap().failure_action = FailureAction::Pause;
            web.rollback = web.update_config();
        };
        deploy_with(&mut world, "old", &cas[0], pauses);
        world.finish();
        deploy_with(&mut world, "old", &cas[1], pauses);
        world.roll_back("web").unwrap();
        world.finish();

        world.update("web", |web| {
            web.mode = model::ServiceMode::Replicated { replicas: 5 };
            web.backend_cas.clear();
        });
        world.finish();
        assert_eq!(world.service("web").spec_version, 1);
        assert_eq!(trusted(&world, &cas), [true, true]);
    }
}
