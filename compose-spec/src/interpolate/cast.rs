//! Casts interpolated strings to the type that their key path requires.

use crate::error::Warning;
use crate::node::{Span, Value};

/// The type that a string is cast to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CastType {
    Integer,
    Float,
    Boolean,
}

/// Returns the type that the specification requires at `path`, or `None` if strings are not cast there.
pub fn target(path: &[&str]) -> Option<CastType> {
    use CastType::{Boolean, Float, Integer};
    match path {
        ["services", _, rest @ ..] => match rest {
            [
                "cpu_count" | "cpu_period" | "cpu_quota" | "cpu_rt_period" | "cpu_rt_runtime" | "cpu_shares"
                | "oom_score_adj" | "pids_limit" | "scale",
            ] => Some(Integer),
            ["cpu_percent" | "cpus"] => Some(Float),
            ["init" | "oom_kill_disable" | "privileged" | "read_only" | "stdin_open" | "tty"] => Some(Boolean),
            ["depends_on", _, "required" | "restart"] => Some(Boolean),
            ["deploy", "replicas"] => Some(Integer),
            ["deploy", "update_config" | "rollback_config", "parallelism"] => Some(Integer),
            ["deploy", "update_config" | "rollback_config", "max_failure_ratio"] => Some(Float),
            ["deploy", "restart_policy", "max_attempts"] => Some(Integer),
            ["deploy", "placement", "max_replicas_per_node"] => Some(Integer),
            ["healthcheck", "retries"] => Some(Integer),
            ["healthcheck", "disable"] => Some(Boolean),
            ["ports", "[]", "target"] => Some(Integer),
            ["ulimits", _] | ["ulimits", _, "hard" | "soft"] => Some(Integer),
            ["volumes", "[]", "read_only"] | ["volumes", "[]", "volume", "nocopy"] => Some(Boolean),
            _ => None,
        },
        ["networks", _, "external" | "internal" | "attachable" | "enable_ipv4" | "enable_ipv6"] => Some(Boolean),
        ["volumes" | "secrets" | "configs", _, "external"] => Some(Boolean),
        _ => None,
    }
}

/// Text that is not a value of the required type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CastError {
    #[error("{0:?} is not an integer")]
    Integer(String),
    #[error("{0:?} is not a number")]
    Float(String),
    #[error("invalid boolean: {0}")]
    Boolean(String),
}

/// Casts `text` to `target`. Warns about YAML 1.1 booleans such as `yes`, which YAML 1.2 dropped.
pub fn apply(target: CastType, text: &str, at: Span, warnings: &mut Vec<Warning>) -> Result<Value, CastError> {
    match target {
        CastType::Integer => {
            text.parse::<i64>().map(|value| Value::Int(value.into())).map_err(|_| CastError::Integer(text.to_owned()))
        }
        CastType::Float => text.parse().map(Value::Float).map_err(|_| CastError::Float(text.to_owned())),
        CastType::Boolean => match text.to_lowercase().as_str() {
            "true" => Ok(Value::Bool(true)),
            "false" => Ok(Value::Bool(false)),
            word @ ("y" | "yes" | "on" | "n" | "no" | "off") => {
                let value = matches!(word, "y" | "yes" | "on");
                warnings.push(Warning::new(
                    at,
                    format!("{text:?} for boolean is not supported by YAML 1.2, please use `{value}`"),
                ));
                Ok(Value::Bool(value))
            }
            _ => Err(CastError::Boolean(text.to_owned())),
        },
    }
}
