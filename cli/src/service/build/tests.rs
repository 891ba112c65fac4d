//! Tests that each flag of `service create` sets the right field of the spec.

use std::time::Duration;

use clap::Parser;
use model::{EndpointMode, FailureAction, UpdateOrder};

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: CreateArgs,
}

fn spec(flags: &str) -> ServiceSpec {
    let words = ["create"].into_iter().chain(flags.split_whitespace()).chain(["image"]);
    Line::try_parse_from(words).unwrap().args.spec("web".into()).unwrap()
}

/// Asserts that `flags` make exactly this change to the default spec.
#[track_caller]
fn does(flags: &str, change: impl FnOnce(&mut ServiceSpec)) {
    let mut expected = spec("");
    change(&mut expected);
    assert_eq!(spec(flags), expected, "{flags}");
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn flags_of_placement_and_resources() {
    does("--constraint node.role==worker", |it| it.placement.constraints = vec!["node.role==worker".parse().unwrap()]);
    does("--placement-pref spread=node.labels.zone", |it| {
        it.placement.preferences = vec!["node.labels.zone".parse().unwrap()];
    });
    does("--replicas-max-per-node 2", |it| it.placement.max_replicas = 2);
    does("--endpoint-mode dnsrr", |it| it.endpoint_mode = EndpointMode::Dnsrr);
    does("--limit-cpu 1.5 --limit-memory 2M --limit-pids 3", |it| {
        let limits = &mut it.container.resources.limits;
        (limits.nano_cpus, limits.memory, limits.pids) = (Some(1_500_000_000), Some(2 << 20), Some(3));
    });
    does("--reserve-cpu 0.5 --reserve-memory 1M --generic-resource gpu=2", |it| {
        let reserved = &mut it.container.resources.reservations;
        (reserved.nano_cpus, reserved.memory, reserved.generic) = (500_000_000, 1 << 20, [("gpu".into(), 2)].into());
    });
}

#[test]
fn flags_of_restarts_health_and_rollouts() {
    does("--restart-condition on-failure --restart-delay 1s --restart-window 2s --restart-max-attempts 3", |it| {
        let restart = &mut it.container.restart;
        (restart.condition, restart.max_attempts) = (RestartCondition::OnFailure, Some(3));
        (restart.delay, restart.window) = (Some(seconds(1)), Some(seconds(2)));
    });
    let health = "--health-cmd true --health-interval 1s --health-timeout 2s --health-retries 3 --health-start-period 4s \
                  --health-start-interval 5s";
    does(health, |it| {
        let [interval, timeout, start_period, start_interval] = [1, 2, 4, 5].map(seconds).map(Some);
        let (test, retries) = (Some(HealthTest::Shell("true".into())), Some(3));
        it.container.healthcheck = Some(Healthcheck { test, interval, timeout, retries, start_period, start_interval });
    });
    let flags = |of: &str| {
        ["delay 1s", "monitor 2s", "parallelism 3", "order start-first", "failure-action continue"]
            .map(|flag| format!("--{of}-{flag} "))
            .concat()
    };
    let (delay, monitor, order, failure_action) =
        (seconds(1), seconds(2), UpdateOrder::StartFirst, FailureAction::Continue);
    let config =
        || Some(UpdateConfig { delay, monitor, parallelism: 3, order, failure_action, ..UpdateConfig::default() });
    does(&flags("update"), |it| it.update = config());
    does(&flags("rollback"), |it| it.rollback = config());
}

#[test]
fn flags_of_the_container() {
    let pair = || [("a".to_owned(), "b".to_owned())].into();
    does("--label a=b", |it| it.labels = pair());
    does("--container-label a=b", |it| it.container.labels = pair());
    does("--sysctl a=b", |it| it.container.sysctls = pair());
    does("--hostname h --user u --workdir /w --stop-signal SIGINT", |it| {
        let own = &mut it.container;
        [own.hostname, own.user, own.working_dir, own.stop_signal] =
            ["h", "u", "/w", "SIGINT"].map(|text| Some(text.into()));
    });
    does("--cap-add NET_ADMIN --cap-drop CHOWN --group g --dns-search s --dns-option o", |it| {
        let own = &mut it.container;
        [own.cap_add, own.cap_drop, own.group_add, own.dns_search, own.dns_options] =
            ["NET_ADMIN", "CHOWN", "g", "s", "o"].map(|text| vec![text.into()]);
    });
    does("--init", |it| it.container.init = true);
    does("--read-only", |it| it.container.read_only = true);
    does("--tty", |it| it.container.tty = true);
    does("--dns 192.0.2.1", |it| it.container.dns = vec![[192, 0, 2, 1].into()]);
    does("--stop-grace-period 7s", |it| it.container.stop_grace_period = Some(seconds(7)));
    does("--oom-score-adj 8", |it| it.container.oom_score_adj = Some(8));
}
