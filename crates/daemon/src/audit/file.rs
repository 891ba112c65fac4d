//! A log of JSON lines that consists of a current and a previous file.

use std::fs::{self, File};
use std::io::{self, BufRead, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use api::types::AuditEvent;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The maximum length of a text in a record, in bytes.
const TEXT_MAX: usize = 300;

/// One line of the log.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// When the request arrived, as Unix time in nanoseconds.
    pub at: i64,
    pub actor: String,
    pub kind: String,
    pub action: String,
    /// The object, as the client named it. A container has its name, even if the client gave its ID.
    pub name: String,
    /// The ID of a container that was created, or the ID that the client gave.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The most important argument, or the reason for a denial. Never a secret.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// The ID of the node that the request was proxied to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// Empty unless the change failed or was interrupted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub result: String,
}

impl Record {
    /// Creates a record with the current time.
    pub fn new(actor: &str, kind: &str, action: &str) -> Self {
        let at = agent::clock::wall().0;
        Self { at, actor: actor.into(), kind: kind.into(), action: action.into(), ..Self::default() }
    }

    /// Returns the field that refers to an existing container, if the action has one.
    pub fn container(&mut self) -> Option<&mut String> {
        match (self.kind.as_str(), self.action.as_str()) {
            ("container", "create" | "unlink") => None,
            ("container", _) => Some(&mut self.name),
            ("network", "connect" | "disconnect") => Some(&mut self.detail),
            _ => None,
        }
    }

    /// Replaces the ID of the container with its name. The ID stays on record, because the name may be a worker's word.
    pub fn name_container(&mut self, name: &str) {
        let Some(field) = self.container() else { return };
        let id = std::mem::replace(field, name.into());
        if self.kind == "container" {
            self.id = id;
        }
    }
}

impl From<Record> for AuditEvent {
    fn from(Record { at, actor, kind, action, name, id, detail, target, result }: Record) -> Self {
        let attributes = [("detail", detail), ("target", target), ("result", result)].into_iter();
        let attributes = attributes.filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.into(), value));
        Self { version: 0, at, actor, kind, action, id, name, attributes: attributes.collect(), stack: None }
    }
}

/// A file that is rotated when it reaches a size.
pub struct LogFile {
    path: PathBuf,
    max_bytes: u64,
    /// Held while the file is written or rotated.
    lock: Mutex<()>,
}

impl LogFile {
    pub fn new(path: PathBuf, max_bytes: u64) -> Self {
        Self { path, max_bytes, lock: Mutex::default() }
    }

    fn previous(&self) -> PathBuf {
        self.path.with_extension("log.1")
    }

    /// Appends a record without waiting for the disk, so it survives a crash of the daemon but not always of the host.
    /// On failure the record goes to the daemon's log, because an operator must still be able to free a full disk.
    pub fn append(&self, mut record: Record) {
        for text in [&mut record.actor, &mut record.name, &mut record.id, &mut record.detail, &mut record.target] {
            // Replace control characters, so that a client cannot forge rows in the output.
            *text = text[..text.floor_char_boundary(TEXT_MAX)].replace(char::is_control, " ");
        }
        if let Err(error) = self.write(&record) {
            tracing::warn!(path = %self.path.display(), %error, ?record, "failed to write the audit log");
        }
    }

    fn write(&self, record: &Record) -> io::Result<()> {
        let mut line = serde_json::to_vec(record)?;
        line.push(b'\n');
        let _guard = self.lock.lock();
        let open = || File::options().append(true).create(true).mode(0o600).open(&self.path);
        let mut file = open().or_else(|error| match self.path.parent() {
            Some(dir) if error.kind() == io::ErrorKind::NotFound => fs::create_dir(dir).and_then(|()| open()),
            _ => Err(error),
        })?;
        let length = file.metadata()?.len();

        // A partial line would also corrupt the next record.
        file.write_all(&line).inspect_err(|_| drop(file.set_len(length)))?;
        if length + line.len() as u64 >= self.max_bytes {
            sys::fs::rename(&self.path, self.previous())?;
        }
        Ok(())
    }

    /// Returns the records in the order in which they were written. Skips damaged lines.
    pub fn read(&self) -> io::Result<impl Iterator<Item = Record> + use<>> {
        let files = {
            let _guard = self.lock.lock();
            [File::open(self.previous()), File::open(&self.path)]
        };
        let mut bytes = Vec::new();
        for file in files {
            match file {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?.take(2 * self.max_bytes).read_to_end(&mut bytes)?,
            };
        }
        Ok(io::Cursor::new(bytes).split(b'\n').filter_map(|line| serde_json::from_slice(&line.ok()?).ok()))
    }
}
