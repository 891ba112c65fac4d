//! Tests for `deploy.x-orca-schedule`.

use std::time::Duration;

use super::*;

fn file(deploy: &str) -> &'static str {
    format!("services:\n  a:\n    image: x\n    deploy:\n      {deploy}\n").leak()
}

#[test]
fn schedule_makes_a_job_in_a_stack_and_under_up() {
    let long = "x-orca-schedule: {cron: '@daily', timezone: Asia/Tokyo, overlap: queue, deadline: 1m, timeout: 2m, history: 7}";
    let [deadline, timeout] = [60, 120].map(Duration::from_secs).map(Some);
    let timezone = "Asia/Tokyo".into();
    let overlap = OverlapPolicy::Queue;
    let all = Schedule { cron: "@daily".into(), timezone, overlap, deadline, timeout, history: 7 };
    for (deploy, expected) in [("x-orca-schedule: 0 3 * * *", Schedule::new("0 3 * * *")), (long, all)] {
        for options in [as_stack(), TranslateOptions::default()] {
            let spec = stack_of(file(deploy), &options).unwrap().services.remove(0);
            assert_eq!((spec.schedule.as_ref(), spec.runs_at_most_once()), (Some(&expected), true));
        }
    }
}

#[test]
fn invalid_schedules_are_reported_with_their_line() {
    let dependent = "'@daily'\n  b: {image: x, depends_on: {a: {condition: service_completed_successfully}}}";
    for (value, line, reason) in [
        ("0 0 31 4 *", 5, "never matches"),
        ("[1]", 5, "expected a cron expression"),
        ("{history: 1}", 5, "5 fields"),
        ("'@daily'\n      mode: global", 6, "must be a replicated-job"),
        ("\n        cron: '@daily'\n        timezone: Mars/Base", 7, "unknown time zone"),
        ("{cron: '@daily', overlap: allow}", 5, "skip, queue, replace"),
        ("{cron: '@daily', history: many}", 5, "from 1 to 100"),
        ("{cron: '@daily', tz: UTC}", 5, "the keys are"),
        (dependent, 6, "a is a scheduled job"),
    ] {
        let error = stack_of(file(&format!("x-orca-schedule: {value}")), &as_stack()).unwrap_err().to_string();
        assert!(error.contains(&format!("compose.yaml:{line}")), "{error}");
        assert!(error.contains(reason), "{error}");
    }
}
