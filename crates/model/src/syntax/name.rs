//! Validation of object and project names.

/// The error returned for an invalid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a valid {kind} name: use {allowed}")]
pub struct NameError {
    kind: &'static str,
    name: String,
    allowed: &'static str,
}

/// The maximum length of a project name in bytes. It leaves room for the rest of a generated container name.
const PROJECT_NAME_MAX: usize = 200;

/// Validates a name by Docker's rule for containers and volumes: `[a-zA-Z0-9][a-zA-Z0-9_.-]+`, at most 255 bytes. The
/// names of other objects may be a single character.
pub fn check_object_name(kind: &'static str, name: &str) -> Result<(), NameError> {
    let (min_len, allowed) = match kind {
        "container" | "volume" => (2, "a letter or digit, then one or more of a-z A-Z 0-9 _ . -"),
        _ => (1, "a letter or digit, then any of a-z A-Z 0-9 _ . -"),
    };
    let rest_ok = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-');
    let ok = (min_len..=255).contains(&name.len())
        && name.as_bytes()[0].is_ascii_alphanumeric()
        && name.bytes().skip(1).all(rest_ok);
    if ok { Ok(()) } else { Err(NameError { kind, name: shorten(name), allowed }) }
}

/// Validates the name of a stack or project: `[a-zA-Z0-9][a-zA-Z0-9_-]*`. The Compose loader rejects capitals in the
/// name of a project.
pub fn check_project_name(name: &str) -> Result<(), NameError> {
    let allowed = "letters, digits, _ and -, beginning with a letter or digit";
    let ok = (1..=PROJECT_NAME_MAX).contains(&name.len())
        && name.as_bytes()[0].is_ascii_alphanumeric()
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-'));
    if ok { Ok(()) } else { Err(NameError { kind: "project", name: shorten(name), allowed }) }
}

fn shorten(name: &str) -> String {
    name.chars().take(80).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_docker_rules() {
        for good in ["web", "web-1", "a.b_c", "0x"] {
            assert_eq!(check_object_name("container", good), Ok(()));
        }

        for bad in ["", "x", "-a", "a b", "a/b", "ü1"] {
            assert!(check_object_name("container", bad).is_err(), "{bad}");
        }

        assert!(check_object_name("network", "n").is_ok());
        assert!(check_object_name("network", "").is_err());
        assert_eq!(check_object_name("service", "a"), Ok(()));
        assert!(check_project_name("a b").is_err());
        assert!(check_project_name("").is_err());
        assert_eq!(check_project_name("Foo-1_x"), Ok(()));
    }
}
