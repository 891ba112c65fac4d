//! Tests that each flag of `service create` sets the right field of the spec.

use std::time::Duration;

use clap::Parser;
use model::{EndpointMode, FailureAction, HealthTest, Healthcheck, NetworkMode, RestartCondition, UpdateOrder};

use super::super::args::CreateArgs;
use super::*;

#[derive(Parser)]
struct TestCli {
    #[command(flatten)]
    args: CreateArgs,
}

fn spec(flags: &str) -> ServiceSpec {
    let argv = ["create"].into_iter().chain(flags.split_whitespace()).chain(["image"]);
    TestCli::try_parse_from(argv).unwrap().args.spec("web".into()).unwrap()
}

/// Asserts that `flags` make exactly this change to the default spec.
#[track_caller]
fn assert_sets(flags: &str, change: impl FnOnce(&mut ServiceSpec)) {
    let mut expected = spec("");
    change(&mut expected);
    assert_eq!(spec(flags), expected, "{flags}");
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn placement_and_resource_flags_set_spec() {
    assert_sets("--constraint node.role==worker", |service| {
        service.placement.constraints = vec!["node.role==worker".parse().unwrap()]
    });
    assert_sets("--placement-pref spread=node.labels.zone", |service| {
        service.placement.preferences = vec!["node.labels.zone".parse().unwrap()];
    });
    assert_sets("--replicas-max-per-node 2", |service| service.placement.max_replicas = 2);
    assert_sets("--endpoint-mode dnsrr", |service| service.endpoint_mode = EndpointMode::Dnsrr);
    assert_sets("--limit-cpu 1.5 --limit-memory 2M --limit-pids 3", |service| {
        let limits = &mut service.container.resources.limits;
        (limits.nano_cpus, limits.memory, limits.pids) = (Some(1_500_000_000), Some(2 << 20), Some(3));
    });
    assert_sets("--reserve-cpu 0.5 --reserve-memory 1M --generic-resource gpu=2", |service| {
        let reserved = &mut service.container.resources.reservations;
        (reserved.nano_cpus, reserved.memory, reserved.generic) = (500_000_000, 1 << 20, [("gpu".into(), 2)].into());
    });
}

#[test]
fn restart_health_and_update_flags_set_spec() {
    assert_sets(
        "--restart-condition on-failure --restart-delay 1s --restart-window 2s --restart-max-attempts 3",
        |service| {
            let restart = &mut service.container.restart;
            (restart.condition, restart.max_attempts) = (RestartCondition::OnFailure, Some(3));
            (restart.delay, restart.window) = (Some(seconds(1)), Some(seconds(2)));
        },
    );

    let health = "--health-cmd true --health-interval 1s --health-timeout 2s --health-retries 3 --health-start-period 4s \
                  --health-start-interval 5s";
    assert_sets(health, |service| {
        let [interval, timeout, start_period, start_interval] = [1, 2, 4, 5].map(seconds).map(Some);
        let test = Some(HealthTest::Shell("true".into()));
        let retries = Some(3);
        service.container.healthcheck =
            Some(Healthcheck { test, interval, timeout, retries, start_period, start_interval });
    });

    let flags = |prefix: &str| {
        ["delay 1s", "monitor 2s", "parallelism 3", "order start-first", "failure-action continue"]
            .map(|flag| format!("--{prefix}-{flag} "))
            .concat()
    };

    let delay = seconds(1);
    let monitor = seconds(2);
    let order = UpdateOrder::StartFirst;
    let failure_action = FailureAction::Continue;
    let config =
        || Some(UpdateConfig { delay, monitor, parallelism: 3, order, failure_action, ..UpdateConfig::default() });
    assert_sets(&flags("update"), |service| service.kind = ServiceKind::Swarm(config().unwrap()));
    assert_sets(&flags("rollback"), |service| service.rollback = config());
}

#[test]
fn container_flags_set_spec() {
    let pair = || [("a".to_owned(), "b".to_owned())].into();
    assert_sets("--label a=b", |service| service.labels = pair());
    assert_sets("--container-label a=b", |service| service.container.labels = pair());
    assert_sets("--sysctl a=b", |service| service.container.sysctls = pair());
    assert_sets("--hostname h --user u --workdir /w --stop-signal SIGINT", |service| {
        let container = &mut service.container;
        [container.hostname, container.user, container.working_dir, container.stop_signal] =
            ["h", "u", "/w", "SIGINT"].map(|text| Some(text.into()));
    });
    assert_sets("--cap-add NET_ADMIN --cap-drop CHOWN --group g --dns-search s --dns-option o", |service| {
        let container = &mut service.container;
        [container.cap_add, container.cap_drop, container.group_add, container.dns_search, container.dns_options] =
            ["CAP_NET_ADMIN", "CAP_CHOWN", "g", "s", "o"].map(|text| vec![text.into()]);
    });
    assert_sets("--init", |service| service.container.init = true);
    assert_sets("--read-only", |service| service.container.read_only = true);
    assert_sets("--tty", |service| service.container.tty = true);
    assert_sets("--dns 192.0.2.1", |service| service.container.dns = vec!["192.0.2.1".parse().unwrap()]);
    assert_sets("--stop-grace-period 7s", |service| service.container.stop_grace_period = Some(seconds(7)));
    assert_sets("--oom-score-adj 8", |service| service.container.oom_score_adj = Some(8));
}

#[test]
fn host_network_excludes_other_networks() {
    assert_sets("--network host", |service| service.network = NetworkMode::Host);

    let args = TestCli::try_parse_from(["create", "--network=host", "--network=back", "image"]).unwrap().args;
    assert!(args.spec("web".into()).is_err());
}
