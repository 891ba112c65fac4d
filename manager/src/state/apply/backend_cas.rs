//! Records in each revision the versions of `backend_ca` that verify its tasks (ADR 136).

use model::{BackendCa, Secret, Service, ServiceSpec};

use super::Draft;

fn describe(secret: &Secret) -> BackendCa {
    let certificates = sys::tls::parse_certificates(secret.spec.data.reveal());
    BackendCa {
        name: secret.spec.name.clone(),
        id: secret.id,
        certificates: certificates.iter().map(|it| hex::encode(api::identity::digest_of(it))).collect(),
    }
}

impl Draft<'_> {
    /// Pins the current version of each `backend_ca` in `spec`, and the `kept` versions of the same secrets.
    pub(super) fn pin_backend_cas<'a>(&self, spec: &mut ServiceSpec, kept: impl IntoIterator<Item = &'a BackendCa>) {
        let names = spec.backend_ca_names();
        let kept = kept.into_iter().filter(|ca| names.contains(ca.name.as_str())).cloned();
        let current = names.iter().filter_map(|name| self.state.secret_named(name)).map(describe);
        spec.backend_cas = kept.chain(current).collect();
    }

    /// Pins the CAs of a spec from an earlier release. A certificate that is no longer trusted may have been revoked,
    /// so it does not come back.
    pub(super) fn restore_backend_cas(&self, spec: &mut ServiceSpec, service: Option<&Service>) {
        let released = std::mem::take(&mut spec.backend_cas);
        let was_used = |ca: &BackendCa| released.iter().any(|it| !it.certificates.is_disjoint(&ca.certificates));

        let trusted = service.into_iter().flat_map(|it| self.state.trusted_cas(it));
        let kept = Vec::from_iter(trusted.filter_map(|id| self.state.secret(id)).map(describe).filter(was_used));
        self.pin_backend_cas(spec, &kept);
    }
}

#[cfg(test)]
mod tests {
    use model::{
        ContainerPhase, FailureAction, Health, Mount, MountSource, ServiceSpec, Stack, TaskState, UpdateOrder,
    };

    use crate::state::{Command, IdSource};
    use crate::test_fixture::{STACK, TestCluster, container, rolling, secret, secret_file, stack};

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
        assert_eq!(trusted(&world, &cas), [true, true]);

        world.apply([Command::RollbackStack { stack: STACK.into(), release: 1, ids: IdSource::new(9) }]);
        world.finish();
        deploy(&mut world, "new", &cas[1]);
        assert_eq!(trusted(&world, &cas), [true, true]);

        world.finish();
        assert_eq!(trusted(&world, &cas), [false, true]);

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
    fn stop_first_rollback_of_a_stack_needs_the_certificates_of_its_release() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        let release = |world: &mut TestCluster, image, ca: &str| {
            deploy_with(world, image, ca, |web| web.rollback.as_mut().unwrap().order = UpdateOrder::StopFirst);
            world.finish();
        };
        let to_release = |release| Command::RollbackStack { stack: STACK.into(), release, ids: IdSource::new(9) };
        release(&mut world, "old", &cas[0]);
        release(&mut world, "new", &cas[1]);

        let error = world.try_apply([to_release(1)]).unwrap_err().to_string();
        assert!(error.contains("backend_ca ca has lost a certificate"), "{error}");

        release(&mut world, "new", &cas.concat());
        world.apply([to_release(1)]);
    }

    #[test]
    fn rollback_of_a_service_restores_its_ca_with_a_warning() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy(&mut world, "old", &cas[0]);
        world.finish();
        deploy(&mut world, "new", &cas[1]);
        world.finish();

        let before = world.state.clone();
        world.roll_back("web").unwrap();
        assert!(crate::warnings::between(&before, &world.state).concat().contains("earlier version of backend_ca ca"));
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
        assert_eq!(web.served_routes()[0].options.backend_name.as_deref(), Some("web"));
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
    fn dropped_host_gets_the_ca_of_its_new_name() {
        let mut world = TestCluster::new(1);
        let ca = new_ca();
        deploy_with(&mut world, "old", &ca, |web| web.routes = vec!["host=old.test,target=80".parse().unwrap()]);
        world.finish();
        assert!(world.state.host_credentials("old.test").public_files.is_empty());

        deploy(&mut world, "new", &ca);
        assert!(world.state.host_credentials("old.test").public_files.contains_key("ca"));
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

    /// Deploys a service that must stop before a renamed one can start.
    fn deploy_singleton(world: &mut TestCluster, key: &str, ca: &str, route: &str) -> Result<(), String> {
        let spec = ServiceSpec { singleton: true, routes: vec![route.parse().unwrap()], ..rolling(key, |_| ()) };
        let declared = Stack { secrets: vec![secret("ca", ca)], ..stack([spec]) };
        world.up_with(declared, |apply| apply.remove_orphans = true).map_err(|error| error.to_string())?;
        world.finish();
        Ok(())
    }

    #[test]
    fn service_is_not_removed_for_a_successor_whose_route_is_untested() {
        let cas = [new_ca(), new_ca()];
        let mut world = TestCluster::new(1);
        deploy_singleton(&mut world, "web", &cas[0], ROUTE).unwrap();

        for (ca, route) in [(1, ROUTE.into()), (0, ROUTE.replace("443", "444")), (0, ROUTE.replace("=web", "=typo"))] {
            let error = deploy_singleton(&mut world, "next", &cas[ca], &route).unwrap_err();
            assert!(error.contains("changes nothing else"), "{error}");
        }

        deploy_singleton(&mut world, "next", &cas[0], ROUTE).unwrap();
        deploy_singleton(&mut world, "next", &cas[1], ROUTE).unwrap();
        let rollback = Command::RollbackStack { stack: STACK.into(), release: 1, ids: IdSource::new(9) };
        let error = world.try_apply([rollback]).unwrap_err().to_string();
        assert!(error.contains("has lost a certificate"), "{error}");
    }

    /// Starts to deploy a service with a volume. It mounts its `certificate`, and the route names one of two CAs.
    fn deploy_writer(world: &mut TestCluster, key: &str, certificate: &str, route: &str) {
        static CA: std::sync::LazyLock<String> = std::sync::LazyLock::new(new_ca);
        let source =
            MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec: Default::default() };
        let mut spec = ServiceSpec { routes: vec![route.parse().unwrap()], ..rolling(key, |_| ()) };
        spec.container.mounts = vec![Mount { target: "/data".into(), read_only: false, source }];
        spec.container.secrets = vec![secret_file("tls")];

        let secrets = vec![secret("ca", &CA), secret("ca2", &CA), secret("tls", certificate)];
        world.shift_clock(1_000_000);
        world.up_with(Stack { secrets, ..stack([spec]) }, |apply| apply.remove_orphans = true).unwrap();
    }

    fn roll_back_to(world: &mut TestCluster, release: u64) -> Result<(), String> {
        let rollback = Command::RollbackStack { stack: STACK.into(), release, ids: IdSource::new(9) };
        world.try_apply([rollback]).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn rollback_stops_no_writer_to_pair_earlier_tls_settings_with_current_secrets() {
        let routes = [ROUTE.into(), ROUTE.replace("ca=ca", "ca=ca2"), ROUTE.replace("=web", "=new")];
        for (key, certificate) in [("web", "old"), ("web", "new"), ("next", "old"), ("next", "new")] {
            for route in &routes {
                let mut world = TestCluster::new(1);
                for (key, certificate, route) in
                    [("web", "old", ROUTE), ("web", certificate, route), (key, certificate, route)]
                {
                    deploy_writer(&mut world, key, certificate, route);
                    world.finish();
                }

                let error = roll_back_to(&mut world, 1).err().unwrap_or_default();
                let is_refused = certificate == "new" && route != ROUTE;
                assert_eq!(error.contains("not known to work"), is_refused, "{key} {certificate} {route}: {error}");
            }
        }
    }

    /// Leaves the service with a paused update, whose task has run and has never served.
    fn fail_handshake(world: &mut TestCluster) {
        for _ in 0..20 {
            world.reconcile();
            for task in world.tasks("web").iter().filter(|task| !task.status.state.is_terminal()) {
                match task.desired {
                    TaskState::Ready => world.report(task, TaskState::Ready, |_| ()),
                    TaskState::Running if task.status.state != TaskState::Starting => {
                        if task.spec_version == world.service("web").spec_version {
                            let running = container(ContainerPhase::Running, Health::None);
                            world.report(task, TaskState::Starting, |status| status.container = Some(running));
                        }
                    }
                    TaskState::Running => {}
                    _ => world.report(task, TaskState::Shutdown, |_| ()),
                }
            }
        }
        assert!(is_tested(world, "web"));

        world.now = world.now.plus(std::time::Duration::from_secs(3600));
        world.reconcile();
        assert!(world.service("web").is_paused());
    }

    fn is_tested(world: &TestCluster, key: &str) -> bool {
        world.state.tls_checks(world.service(key)).is_some_and(|it| !it.targets.is_empty() && !it.is_advisory)
    }

    /// Returns a paused writer whose new task serves, but fails the handshake for `route`.
    fn failed_writer(route: &str) -> TestCluster {
        let mut world = TestCluster::new(1);
        deploy_writer(&mut world, "web", "old", ROUTE);
        world.finish();
        deploy_writer(&mut world, "web", "new", route);
        fail_handshake(&mut world);
        assert!(!is_tested(&world, "web"));

        let targets = world.service("web").spec.tls_targets();
        world.report(&world.live("web")[0], TaskState::Running, |status| {
            status.container = Some(container(ContainerPhase::Running, Health::None));
            status.failed_handshakes = targets;
        });
        world
    }

    fn target_in_use(world: &TestCluster) -> String {
        let assigned = crate::assignment::assignments(&world.state, world.live("web")[0].node.unwrap());
        let route = &assigned.endpoints[&world.service("web").id].routes[0];
        format!("{}:{}", route.options.backend_name.as_ref().unwrap(), route.target)
    }

    #[test]
    fn route_keeps_its_tls_settings_but_never_its_port_until_the_writer_passes_the_new_ones() {
        for port in ["443", "444"] {
            let mut world = failed_writer(&ROUTE.replace("=web", "=typo").replace("443", port));
            assert_eq!(target_in_use(&world), format!("web:{port}"));

            world.report(&world.live("web")[0], TaskState::Running, |status| status.failed_handshakes.clear());
            assert_eq!(target_in_use(&world), format!("typo:{port}"));
        }
    }

    #[test]
    fn resumed_update_keeps_the_writer_and_completes_only_after_its_handshake() {
        let mut world = failed_writer(&ROUTE.replace("=web", "=typo"));
        let task = world.live("web")[0].id;

        for passes in [false, true] {
            deploy_writer(&mut world, "web", "new", &ROUTE.replace("=web", "=typo"));
            if passes {
                world.report(&world.live("web")[0], TaskState::Running, |status| status.failed_handshakes.clear());
            }
            world.finish();

            assert_eq!(world.live("web")[0].id, task);
            assert_eq!([world.service("web").is_paused(), world.service("web").has_candidate()], [!passes; 2]);
        }
    }

    #[test]
    fn rollback_stops_no_writer_for_a_release_that_never_converged() {
        let mut world = TestCluster::new(1);
        deploy_writer(&mut world, "web", "old", "a.test:80");
        world.finish();
        deploy_writer(&mut world, "web", "old", "a.test:81");
        deploy_writer(&mut world, "web", "old", "a.test:82");
        world.finish();

        let error = roll_back_to(&mut world, 2).unwrap_err();
        assert!(error.contains("release 2 never converged"), "{error}");
        roll_back_to(&mut world, 1).unwrap();
    }

    #[test]
    fn rollback_removes_no_working_service_for_a_release_that_has_failed() {
        let mut world = TestCluster::new(1);
        deploy_writer(&mut world, "web", "old", ROUTE);
        world.finish();
        deploy_writer(&mut world, "web", "old", &ROUTE.replace("443", "444"));
        fail_handshake(&mut world);
        for key in ["web", "next"] {
            deploy_writer(&mut world, key, "old", ROUTE);
            world.finish();

            let error = roll_back_to(&mut world, 2).unwrap_err();
            assert!(error.contains("not known to work"), "{error}");
        }
        roll_back_to(&mut world, 1).unwrap();
    }

    #[test]
    fn rollback_removes_no_working_service_for_a_plain_route_that_has_failed() {
        let mut world = TestCluster::new(1);
        deploy_writer(&mut world, "web", "old", "a.test:80");
        world.finish();
        deploy_writer(&mut world, "web", "old", "a.test:81");
        for key in ["web", "next"] {
            deploy_writer(&mut world, key, "old", "a.test:80");
            world.finish();
        }

        let error = roll_back_to(&mut world, 2).unwrap_err();
        assert!(error.contains("must be removed before"), "{error}");
    }

    #[test]
    fn rollback_stops_no_writer_for_the_secret_of_a_rejected_release() {
        let mut world = TestCluster::new(1);
        deploy_writer(&mut world, "web", "old", ROUTE);
        world.finish();
        deploy_writer(&mut world, "web", "expired", ROUTE);
        fail_handshake(&mut world);
        world.roll_back("web").unwrap();
        world.finish();

        let working = world.service("web").spec.container.secrets.clone();
        roll_back_to(&mut world, 1).unwrap();
        assert_eq!(world.service("web").spec.container.secrets, working);
    }

    #[test]
    fn service_that_displaces_a_working_one_is_not_held_back() {
        let mut world = TestCluster::new(1);
        deploy_writer(&mut world, "web", "old", ROUTE);
        world.finish();

        deploy_writer(&mut world, "next", "old", ROUTE);
        assert!(!is_tested(&world, "next"));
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
        deploy(&mut world, "old", &cas[0]);
        world.finish();
        deploy(&mut world, "old", &cas[1]);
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
