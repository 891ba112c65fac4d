//! Translates the restart policy, health check and logging.

use std::time::Duration;

use model::{HealthTest, Healthcheck, LogConfig, LogDriver, RestartCondition, RestartPolicy};

use super::deploy::STACK_ONLY;
use super::diagnostics::Diagnostics;
use super::fields::Fields;

/// Returns the restart policy from `deploy.restart_policy`, or from `restart` if that is not set.
pub fn restart(fields: &Fields, is_stack: bool, diagnostics: &mut Diagnostics) -> RestartPolicy {
    let Some(section) = fields.nested("deploy").and_then(|deploy| deploy.nested("restart_policy")) else {
        let text = fields.text("restart").unwrap_or_default();
        let (name, attempts) = text.split_once(':').unwrap_or((&text, "0"));
        let attempts = attempts.parse().unwrap_or_else(|_| {
            fields.no_effect(
                "restart",
                format!("the limit {attempts:?} is not a number, so there is none"),
                diagnostics,
            );
            0
        });
        return container_restart(fields, ("restart", name), ("restart", attempts), diagnostics);
    };

    let name = section.text("condition");
    let attempts = section.integer("max_attempts").unwrap_or(0);
    let policy = if is_stack {
        task_restart(&section, name.as_deref(), attempts, diagnostics)
    } else if let Some(name) = name {
        section.ignore(&["delay", "window"], STACK_ONLY, diagnostics);
        container_restart(&section, ("condition", &name), ("max_attempts", attempts), diagnostics)
    } else {
        let reason = "up does not restart a container unless restart_policy has a condition";
        section.ignore(&["max_attempts", "delay", "window"], reason, diagnostics);
        RestartPolicy::default()
    };

    section.finish(diagnostics);
    let agrees = |text: &str| parse_condition(text) == Some(policy.condition);
    if fields.text("restart").is_some_and(|text| !agrees(&text)) {
        fields.no_effect("restart", "deploy.restart_policy takes precedence", diagnostics);
    }
    policy
}

/// Parses a restart condition. Docker Compose accepts the names of the engine and of Swarm in both attributes.
fn parse_condition(name: &str) -> Option<RestartCondition> {
    match name {
        "" | "no" | "none" => Some(RestartCondition::No),
        "always" | "any" => Some(RestartCondition::Always),
        "unless-stopped" => Some(RestartCondition::UnlessStopped),
        "on-failure" => Some(RestartCondition::OnFailure),
        _ => None,
    }
}

/// Validates a container's restart policy as dockerd does. Each value comes with the key that holds it.
fn container_restart(
    fields: &Fields,
    (name_key, name): (&str, &str),
    (attempts_key, attempts): (&str, i64),
    diagnostics: &mut Diagnostics,
) -> RestartPolicy {
    let Some(condition) = parse_condition(name) else {
        fields.invalid(
            name_key,
            format!("{name:?} must be one of no, always, on-failure, unless-stopped"),
            diagnostics,
        );
        return RestartPolicy::default();
    };

    if attempts < 0 {
        fields.invalid(attempts_key, "the number of attempts must not be negative", diagnostics);
    } else if attempts > 0 && condition != RestartCondition::OnFailure {
        fields.invalid(attempts_key, "only on-failure takes a number of attempts", diagnostics);
    }

    let max_attempts = u64::try_from(attempts).ok().filter(|count| *count > 0);
    RestartPolicy { condition, max_attempts, ..RestartPolicy::default() }
}

/// Translates the restart policy of a stack's tasks.
fn task_restart(section: &Fields, name: Option<&str>, attempts: i64, diagnostics: &mut Diagnostics) -> RestartPolicy {
    let condition = match name {
        None | Some("any") => RestartCondition::Always,
        Some("on-failure") => RestartCondition::OnFailure,
        Some("none") => RestartCondition::No,
        Some(other) => {
            section.invalid("condition", format!("{other:?} must be one of none, on-failure, any"), diagnostics);
            RestartCondition::No
        }
    };

    RestartPolicy {
        condition,
        max_attempts: u64::try_from(attempts).ok().filter(|count| *count > 0),
        delay: section.duration("delay", diagnostics),
        window: section.duration("window", diagnostics),
        ..RestartPolicy::default()
    }
}

/// Translates `healthcheck`. `disable: true` and `test: [NONE]` disable the image's health check.
pub fn healthcheck(fields: &Fields, diagnostics: &mut Diagnostics) -> Option<Healthcheck> {
    let check = fields.nested("healthcheck")?;
    let test = HealthTest::from_words(&check.texts("test"));
    if matches!(&test, Some(HealthTest::Exec(words)) if words.is_empty()) {
        check.no_effect("test", "CMD is not followed by a program", diagnostics);
    }

    let retries = check.integer("retries").unwrap_or(0);
    if retries < 0 {
        check.invalid("retries", "must not be negative", diagnostics);
    }

    let mut duration = |key| {
        let duration = check.duration(key, diagnostics).filter(|duration| !duration.is_zero())?;
        if duration < Duration::from_millis(1) {
            check.invalid(key, "must be at least 1ms", diagnostics);
        }
        Some(duration)
    };

    let spec = Healthcheck {
        test: if check.flag("disable") { Some(HealthTest::Disabled) } else { test },
        interval: duration("interval"),
        timeout: duration("timeout"),
        retries: u32::try_from(retries).ok().filter(|count| *count > 0),
        start_period: duration("start_period"),
        start_interval: duration("start_interval"),
    };

    check.finish(diagnostics);
    Some(spec)
}

/// Translates the log driver and its options. Without a driver, the node's default is used.
pub fn log(fields: &Fields, diagnostics: &mut Diagnostics) -> LogConfig {
    let Some(logging) = fields.nested("logging") else { return LogConfig::default() };
    let driver = match logging.text("driver").as_deref().map(LogDriver::parse) {
        None => LogDriver::Default,
        Some(Ok(driver)) => driver,
        Some(Err(_)) => {
            logging.unsupported(
                "driver",
                Some("use json-file, local, journald, syslog, fluentd, gelf or none"),
                diagnostics,
            );
            LogDriver::Default
        }
    };

    let mut options = logging.strings("options");
    if driver == LogDriver::None {
        logging.ignore(&["options"], "the none driver discards all logs", diagnostics);
        options.clear();
    }

    logging.finish(diagnostics);
    LogConfig { driver, options }
}
