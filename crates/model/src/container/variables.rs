//! Environment variables from secrets, and Kubernetes' `$(NAME)` references. The node resolves both at each
//! start, and stores neither result.

use std::collections::BTreeMap;

use crate::{ContainerSpec, FileTarget, HealthTest, SecretData, SecretFile, Setting, SettingError};

type Result<T> = std::result::Result<T, SettingError>;

/// The Compose key that maps variables to secrets.
pub const SECRETS_ATTRIBUTE: &str = "x-orca-secret-environment";
/// The prefix of a secret's target that names a variable instead of a file.
pub const TARGET_PREFIX: &str = "env:";

/// The maximum size in bytes of `NAME=VALUE` and its terminator (`MAX_ARG_STRLEN` in execve(2)).
const ENTRY_MAX: usize = 128 << 10;
/// The maximum total size in bytes of the values that references insert into one container.
const INSERTED_MAX: usize = 256 << 10;
/// The maximum length of a chain of references.
const DEPTH_MAX: usize = 32;

impl SecretFile {
    /// Creates the entry that sets the variable `name` to the value of `secret`.
    pub fn for_variable(name: &str, secret: &str) -> Self {
        let file = FileTarget { path: format!("{TARGET_PREFIX}{name}"), uid: "0".into(), gid: "0".into(), mode: 0o444 };
        Self { secret: secret.into(), id: None, template: false, file }
    }

    /// Returns the name of the variable that the secret sets, or `None` if it is mounted as a file.
    pub fn variable(&self) -> Option<&str> {
        self.file.path.strip_prefix(TARGET_PREFIX)
    }
}

impl ContainerSpec {
    /// Returns whether a secret sets one of the container's variables.
    pub fn has_secret_variables(&self) -> bool {
        self.secrets.iter().any(|secret| secret.variable().is_some())
    }

    /// Returns a copy whose environment includes `secrets`, which are keyed by variable, and whose references are
    /// replaced if [`expand`](Self::expand) is set. The copy must not be stored or logged.
    ///
    /// # Errors
    /// Fails if a secret cannot be a variable, or the references exceed a limit. The error contains no value.
    pub fn with_variables(&self, secrets: &BTreeMap<&str, SecretData>) -> Result<Self> {
        let mut values = BTreeMap::new();
        for (name, data) in secrets.iter().filter(|(name, _)| !self.env.contains_key(**name)) {
            values.insert((*name).to_owned(), self.secret_text(name, data)?);
        }

        let mut resolved = self.clone();
        let mut expander = Expander { declared: &self.env, values, pending: Vec::new(), inserted: 0 };
        if self.expand {
            self.env.keys().try_for_each(|name| expander.resolve(name))?;
            for argument in resolved.entrypoint.iter_mut().chain(&mut resolved.command).flatten() {
                *argument = expander.expand(argument)?;
            }
        }

        resolved.env.extend(expander.values);
        Ok(resolved)
    }

    /// Returns whether this is the container of a Kubernetes pod. Those that are already stored have no other mark.
    fn is_of_pod(&self) -> bool {
        self.fresh_root && self.healthcheck.as_ref().is_some_and(|it| matches!(it.test, Some(HealthTest::Disabled)))
    }

    /// Returns the value of the variable `name`. A pod gets the secret's exact bytes, as in Kubernetes.
    fn secret_text(&self, name: &str, data: &SecretData) -> Result<String> {
        let text = if self.is_of_pod() {
            std::str::from_utf8(data.reveal()).ok().filter(|text| !text.contains('\0')).map(str::to_owned)
        } else {
            crate::text::decode(data.reveal()).ok().map(|text| without_last_line_ending(&text).to_owned())
        };

        let reason = match text {
            Some(text) if name.len() + text.len() + 2 > ENTRY_MAX => "Linux limits a variable to 128 KiB",
            Some(text) => return Ok(text),
            None => "the secret is not UTF-8 text, or contains a NUL byte",
        };
        Err(SettingError::new(Setting::SecretVariable, name, format!("{reason}; mount the secret as a file")))
    }
}

pub(crate) fn validate_name(name: &str) -> Result<()> {
    if name.is_empty() || name.contains(['=', '\0']) {
        return Err(SettingError::new(Setting::SecretVariable, name, "expected a name without = or NUL"));
    }
    Ok(())
}

/// Removes the line ending that editors and `echo` add.
fn without_last_line_ending(text: &str) -> &str {
    text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(text)
}

struct Expander<'a> {
    declared: &'a BTreeMap<String, String>,
    /// The final values. They are not searched for references again.
    values: BTreeMap<String, String>,
    /// The variables that are being expanded, outermost first.
    pending: Vec<&'a str>,
    inserted: usize,
}

impl Expander<'_> {
    /// Computes the final value of a declared variable, unless that would close a cycle.
    fn resolve(&mut self, name: &str) -> Result<()> {
        let Some((name, text)) = self.declared.get_key_value(name) else { return Ok(()) };
        if self.values.contains_key(name) || self.pending.contains(&name.as_str()) {
            return Ok(());
        }
        if self.pending.len() == DEPTH_MAX {
            let reason = format!("references are nested more than {DEPTH_MAX} deep");
            return Err(SettingError::new(Setting::Expansion, name, reason));
        }

        self.pending.push(name);
        let value = self.expand(text)?;
        self.pending.pop();
        self.values.insert(name.clone(), value);
        Ok(())
    }

    /// Replaces `$(NAME)` with its value, and `$$` with `$`.
    fn expand(&mut self, mut text: &str) -> Result<String> {
        // Without this, each unclosed reference would search the rest of the text.
        let unclosed = text.rsplit(')').next().map_or(0, str::len);

        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once('$') {
            expanded.push_str(before);
            let opened = rest.strip_prefix('(').filter(|inner| inner.len() > unclosed);
            if let Some((name, after)) = opened.and_then(|inner| inner.split_once(')')) {
                self.insert(name, &mut expanded)?;
                text = after;
            } else {
                expanded.push('$');
                text = rest.strip_prefix('$').unwrap_or(rest);
            }
        }
        Ok(expanded + text)
    }

    /// Appends the value of `name`, or the reference itself if there is none.
    fn insert(&mut self, name: &str, expanded: &mut String) -> Result<()> {
        self.resolve(name)?;
        let Some(value) = self.values.get(name) else {
            expanded.extend(["$(", name, ")"]);
            return Ok(());
        };

        self.inserted += value.len();
        if self.inserted > INSERTED_MAX {
            let reason = format!("the container's references insert more than {} KiB", INSERTED_MAX >> 10);
            return Err(SettingError::new(Setting::Expansion, name, reason));
        }
        expanded.push_str(value);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(value: &[u8]) -> BTreeMap<&'static str, SecretData> {
        [("KEY", SecretData::new(value.to_vec()))].into()
    }

    fn spec(env: &[(&str, &str)]) -> ContainerSpec {
        let env = env.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        ContainerSpec { env, expand: true, ..ContainerSpec::default() }
    }

    #[test]
    fn references_expand_as_in_kubernetes() {
        for (text, expected) in [
            ("$(A)-$(Z)$(EMPTY)", "az-z"),
            ("$$(Z) $$$(Z) $$", "$(Z) $z $"),
            ("$(date +%s) $Z ${Z} $() $", "$(date +%s) $Z ${Z} $() $"),
            ("$(Z$(Z)) $(Z $$", "$(Z$(Z)) $(Z $"),
            ("$(PATH)", "$(PATH):/opt"),
            ("$(KEY)", "$$(Z)"),
        ] {
            let mut spec = spec(&[("A", "a$(Z)"), ("Z", "z"), ("EMPTY", ""), ("PATH", "$(PATH):/opt"), ("TEXT", text)]);
            spec.command = Some(vec![text.into()]);

            let resolved = spec.with_variables(&secret(b"$$(Z)")).unwrap();
            assert_eq!(resolved.env["TEXT"], expected);
            assert_eq!(resolved.command.unwrap(), [expected]);
        }
    }

    #[test]
    fn expansion_is_optional_and_the_environment_overrides_a_secret() {
        let plain = ContainerSpec { expand: false, ..spec(&[("A", "$(KEY)$$"), ("KEY", "own")]) };
        assert_eq!(plain.with_variables(&secret(b"x")).unwrap(), plain);
    }

    #[test]
    fn secret_loses_only_its_last_line_ending() {
        for (file, expected) in [("a\n", "a"), ("\u{feff}a\r\n", "a"), ("a\nb\n\n", "a\nb\n"), (" a ", " a ")] {
            assert_eq!(spec(&[]).with_variables(&secret(file.as_bytes())).unwrap().env["KEY"], expected);
        }
    }

    #[test]
    fn growth_and_depth_are_limited() {
        for (length, copies, reason) in [(30, 2, "KiB"), (1000, 1, "deep")] {
            let link = |number: usize| (format!("V{number}"), format!("$(V{})", number + 1).repeat(copies));
            let chain = ContainerSpec { env: (0..length).map(link).collect(), ..spec(&[]) };

            let error = chain.with_variables(&BTreeMap::new()).unwrap_err();
            assert!(error.reason.contains(reason), "{error}");
        }
    }

    #[test]
    fn unusable_secrets_are_rejected_without_their_value() {
        for value in [b"hunter\0".to_vec(), b"hunter\xff".to_vec(), b"hunter".repeat(ENTRY_MAX)] {
            let error = spec(&[]).with_variables(&secret(&value)).unwrap_err();
            assert!(!error.to_string().contains("hunter"), "{error}");
        }
        assert_eq!(spec(&[]).with_variables(&secret(b"")).unwrap().env["KEY"], "");
    }
}
