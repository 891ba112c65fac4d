//! Parses `HEALTHCHECK [--interval=…] CMD …` and `HEALTHCHECK NONE`.

use super::instruction::json_form;
use super::{Healthcheck, Reason, lexer};

/// The minimum duration that Docker accepts: one millisecond.
const MIN_DURATION_NS: i64 = 1_000_000;

pub(super) fn parse(text: &str, escape: char) -> Result<Healthcheck, Reason> {
    let mut check = Healthcheck::default();
    let (flags, rest) = lexer::flags(text, escape)?;
    for (name, value) in flags {
        let value = value.ok_or_else(|| format!("--{name} needs a value, as in --{name}=30s"))?;
        apply_flag(&mut check, &name, &value)?;
    }
    let (kind, command) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    let command = command.trim();
    match (kind.to_ascii_uppercase().as_str(), command.is_empty()) {
        ("NONE", true) if check == Healthcheck::default() => check.test = vec!["NONE".to_owned()],
        ("NONE", _) => return Err("HEALTHCHECK NONE takes no arguments and no flags".to_owned()),
        ("CMD", true) => return Err("missing command after HEALTHCHECK CMD".to_owned()),
        ("CMD", false) => check.test = test(command),
        (other, _) => return Err(format!("unknown type {other:?} in HEALTHCHECK: expected CMD or NONE")),
    }
    Ok(check)
}

fn test(command: &str) -> Vec<String> {
    match json_form(command) {
        Some(mut argv) => {
            argv.insert(0, "CMD".to_owned());
            argv
        }
        None => vec!["CMD-SHELL".to_owned(), command.to_owned()],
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
    let invalid = || format!("{text:?} is not a duration such as 30s or 1m30s");
    if text == "0" {
        return Ok(0);
    }
    let mut total: f64 = 0.0;
    let mut rest = text;
    if rest.is_empty() {
        return Err(invalid());
    }
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(|b| b.is_ascii_digit() || *b == b'.').count();
        let amount: f64 = rest[..digits].parse().map_err(|_| invalid())?;
        rest = &rest[digits..];
        let unit = rest.bytes().take_while(|b| !b.is_ascii_digit() && *b != b'.').count();
        let nanoseconds = match &rest[..unit] {
            "ns" => 1.0,
            "us" | "µs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return Err(invalid()),
        };
        total += amount * nanoseconds;
        rest = &rest[unit..];
    }
    // 2^62 ns is 146 years. For much larger values, the cast from f64 to i64 would saturate.
    if total > 4e18 {
        return Err(format!("{text:?} is too long"));
    }
    let total = total.round() as i64;
    if total != 0 && total < MIN_DURATION_NS {
        return Err(format!("{text:?} is shorter than 1ms"));
    }
    Ok(total)
}
