//! Parses `HEALTHCHECK [--interval=…] CMD …` and `HEALTHCHECK NONE`.

use super::lexer::json_form;
use super::{Healthcheck, Reason, lexer};

/// The minimum duration that Docker accepts: one millisecond.
const MIN_DURATION_NS: i64 = 1_000_000;
/// The maximum duration that is accepted: about 127 years.
const MAX_DURATION_NS: i64 = 4_000_000_000_000_000_000;

pub(super) fn parse(text: &str, escape: char) -> Result<Healthcheck, Reason> {
    let mut check = Healthcheck::default();
    let (flags, rest) = lexer::flags(text, escape);
    for (name, value) in flags {
        let value = value.ok_or_else(|| format!("--{name} needs a value, as in --{name}=30s"))?;
        apply_flag(&mut check, &name, if value.is_empty() { "0" } else { &value })?;
    }

    let (kind, command) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    let command = command.trim();
    match (kind.to_ascii_uppercase().as_str(), command.is_empty()) {
        ("NONE", true) => check = Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() },
        ("NONE", false) => return Err("HEALTHCHECK NONE takes no arguments".to_owned()),
        ("CMD", _) => check.test = test(command)?,
        ("", _) => return Err("HEALTHCHECK needs an argument".to_owned()),
        (other, _) => return Err(format!("unknown type {other:?} in HEALTHCHECK: expected CMD or NONE")),
    }
    Ok(check)
}

fn test(command: &str) -> Result<Vec<String>, Reason> {
    match json_form(command)? {
        Some(argv) if !argv.is_empty() => Ok([vec!["CMD".to_owned()], argv].concat()),
        None if !command.is_empty() => Ok(vec!["CMD-SHELL".to_owned(), command.to_owned()]),
        _ => Err("missing command after HEALTHCHECK CMD".to_owned()),
    }
}

fn apply_flag(check: &mut Healthcheck, name: &str, value: &str) -> Result<(), Reason> {
    match name {
        "interval" => check.interval = duration(value)?,
        "timeout" => check.timeout = duration(value)?,
        "start-period" => check.start_period = duration(value)?,
        "start-interval" => check.start_interval = duration(value)?,
        "retries" => {
            let retries = value.parse::<u32>();
            check.retries = retries.map_err(|_| format!("--retries must be a number, not {value:?}"))?.into();
        }
        _ => return Err(format!("unknown flag --{name} for HEALTHCHECK")),
    }
    Ok(())
}

/// Parses a Go duration such as `1m30s` or `1.5h` into nanoseconds. Zero selects the default.
fn duration(text: &str) -> Result<i64, Reason> {
    let parsed =
        model::duration::parse(text).map_err(|_| format!("{text:?} is not a duration such as 30s or 1m30s"))?;
    let total = i64::try_from(parsed.as_nanos()).unwrap_or(i64::MAX);
    if total > MAX_DURATION_NS {
        return Err(format!("duration {text:?} is too long"));
    }
    if total != 0 && total < MIN_DURATION_NS {
        return Err(format!("duration {text:?} is shorter than 1ms"));
    }
    Ok(total)
}
