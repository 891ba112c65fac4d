//! Decrypts SOPS files in memory by calling `sops`. Errors never quote the plain text.

#![expect(clippy::result_large_err, reason = "the loader's `Files` trait returns this error")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use compose_spec::Error;
use compose_spec::dotenv::{EnvFile, Variables};
use model::REDACTED;
use oci::Digest;
use parking_lot::Mutex;
use serde_json::{Map, Value};

/// The variable of the process environment that turns off decryption if it is false.
const ENABLE_VAR: &str = "ORCA_SOPS";
/// The start of every encrypted value.
const ENCRYPTED: &str = "ENC[AES256_GCM,";
/// The length of the shortest value that [`redact`] hides. Shorter ones would match parts of any message.
const REDACTED_LEN_MIN: usize = 8;

/// Exit codes of `sops`, from its `cmd/sops/codes`.
const MAC_MISMATCH: i32 = 51;
const NO_KEY: i32 = 128;

type Outcome = Result<Vec<u8>, String>;

/// The results by content and output format. A command loads its project several times, and each call of `sops` may ask
/// for a passphrase.
static OUTCOMES: Mutex<BTreeMap<(Digest, Format), Outcome>> = Mutex::new(BTreeMap::new());
/// The values of the decrypted variables.
static VALUES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Format {
    Dotenv,
    Yaml,
    Json,
    Ini,
    Binary,
}

impl Format {
    fn name(self) -> &'static str {
        match self {
            Self::Dotenv => "dotenv",
            Self::Yaml => "yaml",
            Self::Json => "json",
            Self::Ini => "ini",
            Self::Binary => "binary",
        }
    }

    /// Recognizes an encrypted file by the authentication code in its metadata.
    fn detect(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok().filter(|text| text.contains(ENCRYPTED))?;
        if let Ok(object) = serde_json::from_str::<Map<String, Value>>(text) {
            let mac = object.get("sops")?.get("mac")?.as_str()?;
            let is_binary = object.len() == 2 && object.get("data").is_some_and(Value::is_string);
            return mac.starts_with(ENCRYPTED).then_some(if is_binary { Self::Binary } else { Self::Json });
        }

        let sets = |line: &str, key: &str| {
            let value = line.strip_prefix(key).unwrap_or_default();
            value.trim_start_matches([' ', ':', '=', '"', '\'']).starts_with(ENCRYPTED)
        };
        if text.lines().any(|line| sets(line, "sops_mac")) {
            return Some(Self::Dotenv);
        }

        [("sops:", Self::Yaml), ("[sops]", Self::Ini)].into_iter().find_map(|(heading, format)| {
            let mut metadata = text.lines().skip_while(|line| line.trim_end() != heading);
            metadata.any(|line| sets(line.trim_start(), "mac")).then_some(format)
        })
    }
}

/// Returns whether a line other than a comment assigns an encrypted value.
fn has_encrypted_value(bytes: &[u8]) -> bool {
    // A shell on Windows may have converted the file to UTF-16.
    let text = String::from_utf8_lossy(bytes).replace('\0', "");
    text.lines().filter_map(|line| line.split_once(ENCRYPTED)).any(|(before, value)| {
        let key = before.trim_matches([' ', '\t', '"', '\'']);
        value.starts_with("data:") && !key.starts_with('#') && key.ends_with([':', '=', '-'])
    })
}

/// Returns `None` for a file that is used as it is, and an error for a damaged one.
fn format_to_decrypt(bytes: &[u8]) -> Result<Option<Format>, String> {
    if std::env::var(ENABLE_VAR).is_ok_and(|text| model::parse_go_bool(&text) == Some(false)) {
        return Ok(None);
    }

    match Format::detect(bytes) {
        None if has_encrypted_value(bytes) => Err(format!(
            "it has encrypted values, but no readable SOPS metadata. Look for a merge conflict, a missing end or a \
             byte order mark. To use it as it is, set `x-orca-sops: false` on its secret or config, or {ENABLE_VAR}=0"
        )),
        format => Ok(format),
    }
}

/// Returns whether `bytes` are a SOPS file, even a damaged one, unless the user has turned off decryption.
pub fn is_encrypted(bytes: &[u8]) -> bool {
    format_to_decrypt(bytes) != Ok(None)
}

/// Returns the plain text of the `bytes` that were read from `path`. Bytes that are not encrypted stay unchanged.
///
/// # Errors
/// Fails if `sops` or the key is missing, or if the file is damaged.
pub fn decrypt(path: &Path, bytes: Vec<u8>) -> Result<Vec<u8>, Error> {
    let Some(format) = format_to_decrypt(&bytes).map_err(|reason| failure(path, reason))? else { return Ok(bytes) };
    decrypt_once(&bytes, format, format).map_err(|reason| failure(path, reason))
}

/// Like [`decrypt`], for an env file. An encrypted one may also be a flat mapping in YAML or JSON.
pub fn decrypt_env(path: &Path, bytes: Vec<u8>) -> Result<EnvFile, Error> {
    let Some(format) = format_to_decrypt(&bytes).map_err(|reason| failure(path, reason))? else {
        return Ok(EnvFile::Plain(bytes));
    };
    let content = match format {
        Format::Dotenv | Format::Binary => decrypt_once(&bytes, format, format).map(EnvFile::Decrypted),
        Format::Ini => Err("an env file cannot have the INI format; use dotenv, YAML or JSON".into()),
        // The dotenv output of `sops` has no quotes, so `$`, `#` and line breaks would change their meaning.
        Format::Yaml | Format::Json => decrypt_once(&bytes, format, Format::Json).and_then(|json| {
            variables(&json).map(EnvFile::Literal).ok_or_else(|| "an env file must be a flat mapping".to_owned())
        }),
    };
    let content = content.map_err(|reason| failure(path, reason))?;

    // The caller parses the file again, and reports its errors.
    let mut found = Variables::new();
    let _ = content.parse("", &|_| None, &mut found, &mut Vec::new());
    VALUES.lock().extend(found.into_values());
    Ok(content)
}

/// Returns whether this process has decrypted any variable.
pub fn has_decrypted_variables() -> bool {
    !VALUES.lock().is_empty()
}

/// Hides decrypted variables in a message about a Compose file, into which they may have been interpolated.
pub(crate) fn redact(mut message: String) -> String {
    let mut values = Vec::from_iter(VALUES.lock().iter().filter(|value| value.len() >= REDACTED_LEN_MIN).cloned());
    // One value may contain another.
    values.sort_by_key(|value| std::cmp::Reverse(value.len()));
    for value in values {
        let quoted = format!("{value:?}");
        message = message.replace(&quoted[1..quoted.len() - 1], REDACTED).replace(&value, REDACTED);
    }
    message
}

pub(crate) fn failure(path: &Path, reason: String) -> Error {
    Error::Decrypt { file: path.display().to_string(), reason }
}

fn variables(json: &[u8]) -> Option<Variables> {
    let object: Map<String, Value> = serde_json::from_slice(json).ok()?;
    let variable = |(name, value): (String, Value)| match value {
        Value::String(text) => Some((name, text)),
        Value::Null => Some((name, String::new())),
        Value::Array(_) | Value::Object(_) => None,
        scalar => Some((name, scalar.to_string())),
    };
    object.into_iter().map(variable).collect()
}

fn decrypt_once(bytes: &[u8], input: Format, output: Format) -> Outcome {
    let mut outcomes = OUTCOMES.lock();
    outcomes.entry((Digest::sha256(bytes), output)).or_insert_with(|| interpret(run(bytes, input, output))).clone()
}

fn run(bytes: &[u8], input: Format, output: Format) -> io::Result<Output> {
    let mut command = Command::new("sops");
    command.args(["--decrypt", "--input-type", input.name(), "--output-type", output.name(), "/dev/stdin"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;

    let stdin = child.stdin.take();
    std::thread::scope(|scope| {
        // If `sops` stops reading, its exit code says why.
        scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(bytes)));
        child.wait_with_output()
    })
}

fn interpret(result: io::Result<Output>) -> Outcome {
    let output = result.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!(
            "it is encrypted with SOPS, and `sops` is not in PATH. Install it, or set {ENABLE_VAR}=0 to use the file as it is"
        ),
        _ => format!("cannot run sops: {error}"),
    })?;

    // Once `sops` has the key, its errors can quote decrypted values.
    match output.status.code() {
        Some(0) => Ok(output.stdout),
        Some(NO_KEY) => Err(format!(
            "sops has no key for it. Provide one, for example with SOPS_AGE_KEY_FILE. sops reports:\n{}",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
        Some(MAC_MISMATCH) => Err("it was changed without sops. Restore it, and use `sops edit`".into()),
        _ => Err(format!("sops failed ({}). Run `sops decrypt` on the file to see why", output.status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_detected_by_the_metadata() {
        for (text, format) in [
            ("A=@\nsops_mac=@\n", Some(Format::Dotenv)),
            ("a: @\r\nsops:\r\n    mac: @\r\n", Some(Format::Yaml)),
            ("[s]\na = @\n\n[sops]\nmac     = @\n", Some(Format::Ini)),
            (r#"{"a": "@", "sops": {"mac": "@"}}"#, Some(Format::Json)),
            (r#"{"data": {"a": "@"}, "sops": {"mac": "@"}}"#, Some(Format::Json)),
            (r#"{"data": "@", "sops": {"mac": "@"}}"#, Some(Format::Binary)),
            (r#"{"sops": "@"}"#, None),
            ("# sops_mac=@\nA=@\n", None),
            ("embedded: |\n  sops:\n    mac: @\n", None),
        ] {
            assert_eq!(Format::detect(text.replace('@', ENCRYPTED).as_bytes()), format, "{text}");
        }
    }

    #[test]
    fn only_a_flat_mapping_gives_variables() {
        let found = variables(br#"{"A": "$x\n#", "B": 1, "C": null}"#).unwrap();
        assert_eq!(Vec::from_iter(found.into_values()), ["$x\n#", "1", ""]);
        assert!(variables(br#"{"A": {}}"#).is_none());
    }

    #[test]
    fn message_of_sops_is_shown_only_if_it_had_no_key() {
        for (code, is_shown) in [(NO_KEY, true), (MAC_MISMATCH, false), (25, false)] {
            let output = Command::new("sh").arg("-c").arg(format!("echo detail >&2; exit {code}")).output();
            assert_eq!(interpret(output).unwrap_err().contains("detail"), is_shown, "{code}");
        }
    }

    #[test]
    fn damaged_file_is_refused() {
        let bytes = |text: &str| text.replace('@', "ENC[AES256_GCM,data:eA==]").into_bytes();
        let json = r#"{"a": "@", "sops": {"mac": "@"}}"#;
        for damaged in [
            bytes(&format!("\u{feff}{json}")),
            bytes(&format!("<<<<<<< HEAD\n{json}\n=======\n")),
            bytes("a: @\nsops:\n"),
            bytes("A=@\n"),
            bytes(json).into_iter().flat_map(|byte| [byte, 0]).collect(),
        ] {
            assert!(is_encrypted(&damaged));
            assert!(decrypt_env(Path::new("file"), damaged.clone()).is_err());
            assert!(decrypt(Path::new("file"), damaged).unwrap_err().to_string().contains("SOPS metadata"));
        }
        assert!(!is_encrypted(&bytes("# A=@\ngrep '@' file\n")));
    }
}
