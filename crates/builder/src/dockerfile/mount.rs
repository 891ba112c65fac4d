//! Parses `RUN --mount=type=…`.

use super::suggest::hint;
use super::{Expander, Reason};

/// A mount that exists for the duration of one RUN instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    pub kind: MountKind,
    /// The mount point, relative to the working directory. That directory is also the default, except that secrets and
    /// SSH sockets have their own default paths.
    pub target: Option<String>,
}

/// The type and options of a RUN mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountKind {
    /// A directory or file from the context, a stage or an image. Writes are discarded.
    Bind { from: Option<String>, source: String, writable: bool },
    /// A directory that persists between builds.
    Cache {
        id: Option<String>,
        read_only: bool,
        sharing: Sharing,
        from: Option<String>,
        source: String,
        mode: u32,
        uid: u32,
        gid: u32,
    },
    /// An in-memory filesystem.
    Tmpfs { size: Option<u64>, read_only: bool },
    /// A secret from the client, exposed as a file or an environment variable.
    Secret { id: String, env: Option<String>, required: bool, mode: u32, uid: u32, gid: u32 },
    /// The client's SSH agent socket.
    Ssh { id: String, required: bool, mode: u32, uid: u32, gid: u32 },
}

/// The concurrency mode of a cache mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// Several RUN instructions may use the cache concurrently.
    #[default]
    Shared,
    /// Each RUN waits until the previous one releases the cache.
    Locked,
    /// Each concurrent RUN gets a separate cache.
    Private,
}

const KEYS: [&str; 18] = [
    "type",
    "from",
    "source",
    "src",
    "target",
    "dst",
    "destination",
    "ro",
    "readonly",
    "rw",
    "readwrite",
    "id",
    "sharing",
    "required",
    "mode",
    "uid",
    "gid",
    "size",
];

/// The options of one `--mount` flag, before validation.
#[derive(Default)]
struct MountOptions {
    kind: String,
    from: Option<String>,
    source: Option<String>,
    target: Option<String>,
    writable: Option<bool>,
    id: Option<String>,
    sharing: Option<Sharing>,
    required: bool,
    env: Option<String>,
    mode: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
    size: Option<u64>,
}

impl Mount {
    /// Parses the value of `--mount`, expanding variables with `expander`.
    ///
    /// # Errors
    /// Returns a message that names the invalid key.
    pub fn parse(text: &str, expander: &Expander<'_>) -> Result<Mount, Reason> {
        let mut given = MountOptions { kind: "bind".to_owned(), ..MountOptions::default() };
        for field in text.split(',') {
            let (key, value) = field.split_once('=').map_or((field, None), |(key, value)| (key, Some(value)));
            let value = value.map(|value| expander.expand_word(value)).transpose()?;
            given.set(&key.trim().to_ascii_lowercase(), value)?;
        }
        given.into_mount()
    }
}

/// Returns whether `name` can be the name of both a variable and the file that holds its value.
fn is_variable(name: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    name.starts_with(is_word) && name.chars().all(|c| is_word(c) || "-.:".contains(c))
}

impl MountOptions {
    fn set(&mut self, key: &str, value: Option<String>) -> Result<(), Reason> {
        let flag = |value: Option<&str>| {
            let value = value.unwrap_or("true");
            let invalid = || format!("invalid value {value:?} for {key} in --mount: expected true or false");
            model::parse_go_bool(value).ok_or_else(invalid)
        };

        match key {
            "ro" | "readonly" => self.writable = Some(!flag(value.as_deref())?),
            "rw" | "readwrite" => self.writable = Some(flag(value.as_deref())?),
            "required" => self.required = flag(value.as_deref())?,
            _ => {
                if !KEYS.contains(&key) && key != "env" {
                    return Err(format!("unexpected key {key:?} in --mount{}", hint(key, &KEYS)));
                }
                let value = value.ok_or_else(|| format!("{key} in --mount needs a value"))?;
                self.set_value(key, value)?;
            }
        }
        Ok(())
    }

    fn set_value(&mut self, key: &str, value: String) -> Result<(), Reason> {
        let number = |radix: u32| {
            u32::from_str_radix(&value, radix).map_err(|_| format!("invalid value {value:?} for {key} in --mount"))
        };
        let text = (!value.is_empty()).then(|| value.clone());

        match key {
            "type" => self.kind = value.to_ascii_lowercase(),
            "from" => self.from = text,
            "source" | "src" => self.source = text,
            "target" | "dst" | "destination" => self.target = text,
            "id" => self.id = text,
            "env" if !is_variable(&value) => {
                return Err(format!("invalid value {value:?} for env in --mount: expected a variable name"));
            }
            "env" => self.env = Some(value),
            "mode" => self.mode = Some(number(8)?),
            "uid" => self.uid = Some(number(10)?),
            "gid" => self.gid = Some(number(10)?),
            "size" => self.size = Some(size(&value)?),
            "sharing" => {
                self.sharing = Some(match value.to_ascii_lowercase().as_str() {
                    "shared" => Sharing::Shared,
                    "locked" => Sharing::Locked,
                    "private" => Sharing::Private,
                    other => {
                        return Err(format!("unsupported sharing value {other:?}: expected shared, locked or private"));
                    }
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns a key that was specified but that this mount type does not support.
    fn unsupported_key(&self) -> Option<&'static str> {
        let owner_types: &[&str] = &["cache", "secret", "ssh"];
        // Without `from`, a cache is always mounted from its root, so `source` cannot select a subpath.
        let has_subpath =
            self.from.is_none() && self.source.as_ref().is_some_and(|part| !matches!(part.as_str(), "/" | "."));
        let given: [(&'static str, bool, &[&str]); 8] = [
            ("source", has_subpath, &["bind", "secret", "ssh"]),
            ("uid", self.uid.is_some(), owner_types),
            ("gid", self.gid.is_some(), owner_types),
            ("mode", self.mode.is_some(), owner_types),
            ("size", self.size.is_some(), &["tmpfs"]),
            ("sharing", self.sharing.is_some(), &["cache"]),
            ("from", self.from.is_some(), &["bind", "cache", "tmpfs", "ssh"]),
            ("required", self.required, &["secret", "ssh"]),
        ];

        let unsupported =
            given.into_iter().find(|(_, is_given, kinds)| *is_given && !kinds.contains(&self.kind.as_str()));
        unsupported.map(|(key, ..)| key)
    }

    fn into_mount(self) -> Result<Mount, Reason> {
        let unsupported = self.unsupported_key();
        let uid = self.uid.unwrap_or(0);
        let gid = self.gid.unwrap_or(0);
        let source = self.source.clone().unwrap_or_else(|| "/".to_owned());
        let kind = match self.kind.as_str() {
            "bind" => MountKind::Bind { from: self.from, source, writable: self.writable.unwrap_or(false) },
            "cache" => MountKind::Cache {
                id: self.id,
                read_only: self.writable == Some(false),
                sharing: self.sharing.unwrap_or_default(),
                from: self.from,
                source,
                mode: self.mode.unwrap_or(0o755),
                uid,
                gid,
            },
            "tmpfs" => MountKind::Tmpfs { size: self.size, read_only: self.writable == Some(false) },
            "secret" => {
                let from_target = || self.target.as_deref().and_then(|path| path.rsplit('/').next()).map(str::to_owned);
                let id = self.id.or(self.source).or_else(from_target);
                let id = id.filter(|id| !id.is_empty()).ok_or("--mount=type=secret needs an id or a target")?;
                MountKind::Secret {
                    id,
                    env: self.env,
                    required: self.required,
                    mode: self.mode.unwrap_or(0o400),
                    uid,
                    gid,
                }
            }
            "ssh" => {
                let id = self.id.unwrap_or_else(|| "default".to_owned());
                MountKind::Ssh { id, required: self.required, mode: self.mode.unwrap_or(0o600), uid, gid }
            }
            other => {
                let known = ["bind", "cache", "tmpfs", "secret", "ssh"];
                return Err(format!("unsupported mount type {other:?}{}", hint(other, &known)));
            }
        };

        match unsupported {
            Some("source") if self.kind == "cache" => {
                Err("--mount=type=cache does not support source: remove it, and use id to select a cache".to_owned())
            }
            Some(key) => Err(format!("--mount=type={} does not support {key}", self.kind)),
            None => Ok(Mount { kind, target: self.target }),
        }
    }
}

/// Parses a size in bytes, with Docker's unit suffixes.
fn size(text: &str) -> Result<u64, Reason> {
    model::size::parse(text).map_err(|_| format!("invalid size {text:?} in --mount: expected a size such as 64m"))
}
