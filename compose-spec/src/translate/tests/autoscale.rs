//! Tests for `deploy.x-orca-autoscale`.

use super::*;

fn file(settings: &str) -> &'static str {
    format!("services:\n  a:\n    image: x\n    deploy:\n      x-orca-autoscale: {settings}\n").leak()
}

#[test]
fn autoscaling_applies_in_a_stack_and_under_up_unless_scale_is_given() {
    let file = file("{min: 2, max: 5, cpu: 0.5, memory: 256M, idle: 30s}");
    for options in [as_stack(), TranslateOptions::default()] {
        let autoscale = stack_of(file, &options).unwrap().services[0].autoscale.unwrap();
        assert_eq!(autoscale.to_string(), "min=2,max=5,cpu=0.5,memory=256M,idle=30s");
    }

    let options = TranslateOptions { scale: [("a".to_owned(), 7)].into(), ..TranslateOptions::default() };
    assert_eq!(stack_of(file, &options).unwrap().services[0].max_slots(), Some(7));
}

#[test]
fn invalid_autoscaling_is_reported_with_its_line() {
    for (settings, reason) in [
        ("true", "expected a mapping"),
        ("{max: 2, cpu: lots}", "number of CPUs"),
        ("{max: 2, cpu: 1, rate: 1}", "unknown setting"),
        ("{min: 0, max: 2}", "add a route"),
    ] {
        let error = stack_of(file(settings), &TranslateOptions::default()).unwrap_err().to_string();
        assert!(error.contains("compose.yaml:5"), "{error}");
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn project_service_that_scales_to_zero_restarts_after_any_exit() {
    for restart in ["", "restart: on-failure:2"] {
        let route = "x-orca-routes: [{host: a.test, target: 80, tls: off}]";
        let file = file(&format!("{{min: 0, max: 1}}\n    {route}\n    {restart}"));
        let stack = stack_of(file, &TranslateOptions::default()).unwrap();

        let policy = &stack.services[0].container.restart;
        assert_eq!(policy.condition, model::RestartCondition::UnlessStopped);
        assert_eq!(policy.max_attempts, None);
    }
}
