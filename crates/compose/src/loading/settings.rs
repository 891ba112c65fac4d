//! The `COMPOSE_*` variables that configure a command, from the process environment or from the env files.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::error::{Error, Result};

static ENV_FILES: OnceLock<BTreeMap<String, String>> = OnceLock::new();

/// Records the variables of the env files, and returns them. Only the first call takes effect.
pub fn init(variables: BTreeMap<String, String>) -> &'static BTreeMap<String, String> {
    ENV_FILES.get_or_init(|| variables)
}

/// Returns a variable, or `None` if it is unset or empty. The process environment overrides the env files.
pub fn get(name: &str) -> Option<String> {
    std::env::var(name).ok().or_else(|| ENV_FILES.get()?.get(name).cloned()).filter(|value| !value.is_empty())
}

/// Fails if the variable `name` disables a kind of remote Compose file, or is not a boolean.
pub fn require_remotes(kind: &str, name: &'static str) -> Result<()> {
    let Some(value) = get(name) else { return Ok(()) };
    match model::parse_go_bool(&value) {
        Some(true) => Ok(()),
        Some(false) => Err(Error::Compose(format!("{kind} remotes are disabled by {name}"))),
        None => Err(Error::NotBoolean { name, value }),
    }
}

/// Parses a boolean environment variable like Docker Compose. It also accepts `y`, and treats any unknown value as
/// `false`.
pub fn compose_bool(text: &str) -> bool {
    let text = text.trim().to_ascii_lowercase();
    text == "y" || model::parse_go_bool(&text) == Some(true)
}

#[cfg(test)]
mod tests {
    #[test]
    fn compose_bool_matches_docker_compose() {
        for (text, is_set) in [("1", true), ("True", true), (" y ", true), ("yes", false), ("", false), ("0", false)] {
            assert_eq!(super::compose_bool(text), is_set, "{text:?}");
        }
    }
}
