//! Hides the credentials in the URL of a build source. Pure.

/// Returns `url` with its password replaced by `***`, for messages and progress output (BuildKit CVE-2023-26054).
///
/// In HTTP URLs, a user name without a password is hidden too, because it is usually a token.
pub fn redact_url(url: &str) -> String {
    let redacted = url.split_once("://").and_then(|(scheme, rest)| {
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (credentials, host) = authority.rsplit_once('@')?;
        match credentials.split_once(':') {
            Some((user, _)) => Some(format!("{scheme}://{user}:***@{host}{path}")),
            None => scheme.starts_with("http").then(|| format!("{scheme}://***@{host}{path}")),
        }
    });
    redacted.unwrap_or_else(|| url.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_and_tokens_are_hidden() {
        for (url, expected) in [
            ("https://u:secret@h/x.git", "https://u:***@h/x.git"),
            ("https://token@h/x.git#main", "https://***@h/x.git#main"),
            ("ssh://git@h/x", "ssh://git@h/x"),
            ("https://h/a@b:c", "https://h/a@b:c"),
            ("git@h:x.git", "git@h:x.git"),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }
}
