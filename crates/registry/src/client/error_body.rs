//! Parses registry error responses, as defined by the distribution specification. Pure.

use serde::Deserialize;

/// Maximum number of characters shown from an error message.
const MAX_MESSAGE_CHARS: usize = 500;

#[derive(Deserialize)]
struct ErrorBody {
    #[serde(default)]
    errors: Vec<Entry>,
    /// Token servers return one of these fields instead of `errors`.
    #[serde(alias = "details", alias = "detail", alias = "error_description")]
    message: Option<String>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    code: String,
    #[serde(default)]
    message: String,
}

/// Returns the message in an error response body as one line that is safe to print. The result is empty if the body has
/// no message.
pub fn message(body: &[u8]) -> String {
    let text = match serde_json::from_slice::<ErrorBody>(body) {
        Ok(document) => {
            let entry = |Entry { code, message }: &Entry| match (code.as_str(), message.as_str()) {
                ("", message) => message.to_owned(),
                (code, "") => code.to_lowercase().replace('_', " "),
                (code, message) => format!("{}: {message}", code.to_lowercase().replace('_', " ")),
            };
            document.errors.iter().map(entry).chain(document.message).collect::<Vec<_>>().join("; ")
        }
        // Proxies return errors in other formats.
        Err(_) => String::from_utf8_lossy(body).trim().to_owned(),
    };

    let line = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    line.take(MAX_MESSAGE_CHARS).collect::<String>().trim().to_owned()
}

/// Returns whether `body` is an error of a registry or a token service.
pub fn is_from_registry(body: &[u8]) -> bool {
    serde_json::from_slice::<ErrorBody>(body).is_ok()
}

/// Returns only the error codes of a registry or an S3 server. The other text of a CDN or firewall may quote a signed
/// URL.
pub fn codes(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let of_s3 = text.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next()).map(str::to_owned);
    let entries = serde_json::from_slice::<ErrorBody>(body).map(|it| it.errors).unwrap_or_default();
    let of_registry = entries.into_iter().map(|entry| entry.code.to_lowercase().replace('_', " "));

    let is_word = |code: &String| code.len() <= 64 && code.chars().all(|c| c.is_ascii_alphabetic() || c == ' ');
    Vec::from_iter(of_registry.chain(of_s3).filter(is_word).take(3)).join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_one_printable_line() {
        let body =
            br#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown","detail":{}},{"code":"DENIED"}]}"#;
        assert_eq!(message(body), "manifest unknown: manifest unknown; denied");
        assert_eq!(message(b"<html>\x1b[2J\nno</html>"), "<html> [2J no</html>");
        assert_eq!(message(b"{}"), "");
        assert_eq!(message(br#"{"details":"incorrect username or password"}"#), "incorrect username or password");
        assert_eq!(message(&[0xff; 3]).chars().count(), 3);
        assert!(message("x".repeat(10_000).as_bytes()).len() <= MAX_MESSAGE_CHARS);
    }
}
