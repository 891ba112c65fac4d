use super::*;
use crate::{OverlapPolicy, ServiceKind};

/// Parses `KEY=VALUE` words, whose keys lack the prefix.
fn labels(text: &str) -> Labels {
    let pairs = text.split_whitespace().map(|word| word.split_once('=').unwrap());
    pairs.map(|(key, value)| (format!("io.orca.{key}"), value.to_owned())).collect()
}

fn empty() -> ServiceSpec {
    ServiceSpec { kind: ServiceKind::Swarm(Default::default()), ..ServiceSpec::default() }
}

fn relabel(before: &ServiceSpec, text: &str) -> Result<ServiceSpec, LabelError> {
    let mut spec = ServiceSpec { labels: labels(text), ..before.clone() };
    spec.update_from_labels(Some(before))?;
    Ok(spec)
}

fn route(text: &str) -> RouteSpec {
    text.parse().unwrap()
}

const ALL: &str = "route=a.test:80 route.api=host=b.test,target=81,tls=off canary=weight=20,min-requests=5 \
    schedule=@daily schedule.overlap=queue confined=shop";

#[test]
fn settings_come_and_go_with_their_labels() {
    let spec = relabel(&empty(), ALL).unwrap();
    assert_eq!(spec.routes, [route("a.test:80"), route("host=b.test,target=81,tls=off")]);
    assert_eq!(spec.canary(), Some(CanaryConfig { weight: 20, min_requests: 5, ..CanaryConfig::default() }));
    assert_eq!(spec.schedule, Some(Schedule { overlap: OverlapPolicy::Queue, ..Schedule::new("@daily") }));

    assert_eq!(relabel(&spec, "schedule=@daily").unwrap().schedule, Some(Schedule::new("@daily")));
    assert_eq!(relabel(&spec, "route=a.test:90").unwrap().routes, [route("a.test:90")]);
    assert_eq!(relabel(&spec, "").unwrap(), empty());
}

#[test]
fn probes_come_and_go_with_their_labels_and_have_no_headers() {
    let spec = relabel(&empty(), "probe.readiness=tcp=80").unwrap();
    assert_eq!(spec.container.probes[&crate::ProbeKind::Readiness].test, crate::ProbeTest::Tcp(80));
    assert_eq!(relabel(&spec, "").unwrap(), empty());

    let error = relabel(&spec, "probe.liveness=http=80,header=A:b").unwrap_err().to_string();
    assert!(error.contains("every viewer"), "{error}");
}

#[test]
fn settings_without_a_label_are_kept_in_their_place() {
    let mut spec = relabel(&empty(), ALL).unwrap();
    spec.routes.push(route("c.test:80"));
    assert_eq!(relabel(&spec, ALL).unwrap(), spec);
    assert_eq!(relabel(&spec, "").unwrap().routes, [route("c.test:80")]);

    spec.labels.clear();
    assert_eq!(relabel(&spec, "").unwrap(), spec);
}

#[test]
fn errors_name_the_label() {
    for (text, expected) in [
        ("routes=a.test:80", "io.orca.routes: expected io.orca.route,"),
        ("route=", "io.orca.route: expected HOST"),
        ("route.a=host=a.test,targte=80", "io.orca.route.a: unknown key"),
        ("route.a=a.test:80 route.b=A.test:81", "io.orca.route.b: the label io.orca.route.a also"),
        ("canary=wieght=5", "io.orca.canary: wieght: unknown setting"),
        ("canary.weight=5", "io.orca.canary.weight: expected"),
        ("schedule=often", "io.orca.schedule: invalid cron"),
        ("schedule.timeout=1m", "io.orca.schedule.timeout: the label io.orca.schedule must"),
        ("schedule=@daily schedule.tz=UTC", "io.orca.schedule.tz: unknown setting"),
        ("schedule=@daily schedule.history=x", "io.orca.schedule.history: the history must"),
    ] {
        let error = relabel(&empty(), text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn label_may_repeat_a_setting_but_not_contradict_it() {
    let spec = relabel(&empty(), ALL).unwrap();
    let apply = |text: &str| ServiceSpec { labels: labels(text), ..spec.clone() }.apply_labels();
    assert_eq!(apply(ALL), Ok(()));

    for (text, key) in [("route=a.test:81", ROUTE), ("schedule=@hourly", SCHEDULE), ("canary=weight=1", CANARY)] {
        assert_eq!(apply(text).unwrap_err().key, key);
    }
}

#[test]
fn route_that_was_handed_over_loses_its_label() {
    let mut spec = relabel(&empty(), "route=a.test:80 route.b=b.test:80").unwrap();
    spec.routes.pop();
    assert!(spec.check_labels_applied().is_err());

    spec.drop_stale_route_labels();
    assert_eq!(spec.labels, labels("route=a.test:80"));
}
