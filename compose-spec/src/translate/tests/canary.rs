//! Tests for `deploy.update_config.x-orca-canary`.

use super::*;

const ROUTE: &str = "x-orca-routes: ['a.localhost:80']";

fn file(setting: &str, canary: &str) -> &'static str {
    let deploy = format!("deploy:\n      update_config:\n        x-orca-canary: {canary}");
    format!("services:\n  a:\n    image: x\n    {setting}\n    {deploy}\nvolumes: {{data: }}\n").leak()
}

#[test]
fn canary_applies_in_a_stack_and_warns_under_up() {
    let text = file(ROUTE, "{replicas: '2', weight: 20%, max_error_rate: 0.02, max_latency_increase: 150%}");
    let expected = CanaryConfig {
        replicas: Some(2),
        weight: 20,
        max_error_rate: 20_000,
        max_latency_increase: 1_500_000,
        ..CanaryConfig::default()
    };
    assert_eq!(stack_of(text, &as_stack()).unwrap().services[0].canary(), Some(expected));
    assert_eq!(stack(text).services[0].canary(), None);
    assert!(warnings(text).iter().any(|it| it.contains("update_config") && it.contains("only to stack deploy")));
}

#[test]
fn invalid_canaries_are_reported_with_their_line() {
    for (setting, canary, line, reason) in [
        (ROUTE, "true", 7, "expected a mapping"),
        (ROUTE, "\n          weight: 101", 8, "from 0 to 100"),
        (ROUTE, "{wieght: 5}", 7, "unknown setting"),
        (ROUTE, "{duration: [1]}", 7, "positive duration"),
        (ROUTE, "{steps: [50, 5]}", 7, "rising percentages"),
        (ROUTE, "{steps: [5, 50], weight: 5}", 7, "either weight or steps"),
        (ROUTE, "{preview: ''}", 7, "1 to 32"),
        (ROUTE, "{weight: 0}", 7, "weight from 1 to 99"),
        ("init: true", "{}", 7, "add a route"),
        ("x-orca-singleton: true", "{}", 7, "singleton"),
        ("volumes: ['data:/data']", "{}", 7, "node-local volume"),
        (ROUTE, "{}\n      mode: global", 7, "replicated service"),
    ] {
        let error = stack_of(file(setting, canary), &as_stack()).unwrap_err().to_string();
        assert!(error.contains(&format!("compose.yaml:{line}")), "{error}");
        assert!(error.contains(reason), "{error}");
    }
}
