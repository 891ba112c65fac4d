//! Reads the two files that the proxy writes in turn. Their contents are untrusted. All functions block.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use model::proxy::control::{ACCESS_LOG_BYTES, ACCESS_LOGS};

/// The size of one read. Longer lines are not returned in full.
const CHUNK_BYTES: u64 = 64 << 10;
/// The length of the prefix that identifies a file's contents. It covers the first line's timestamp.
const PREFIX_BYTES: u64 = 48;

/// A position in one file.
#[derive(Clone)]
struct Cursor {
    path: PathBuf,
    offset: u64,
    /// Changes when the proxy empties the file, even if the file has since grown beyond `offset`.
    prefix: Vec<u8>,
    /// The file's size at the last refresh.
    end: u64,
}

/// Returns the lines of the access log, oldest first.
#[derive(Clone)]
pub struct AccessLogReader {
    cursors: [Cursor; 2],
    host: String,
    /// The IDs of the services whose lines are returned, or `None` for all lines.
    pub services: Option<BTreeSet<String>>,
    lines_to_skip: usize,
}

impl AccessLogReader {
    /// Opens the log at its last `tail` lines for `host`, which may be a wildcard, or empty for all hosts.
    pub fn open(dir: &Path, host: &str, services: Option<BTreeSet<String>>, tail: Option<usize>) -> io::Result<Self> {
        let cursors = ACCESS_LOGS.map(|name| Cursor { path: dir.join(name), offset: 0, prefix: Vec::new(), end: 0 });
        let mut reader = Self { cursors, host: host.to_owned(), services, lines_to_skip: 0 };
        reader.refresh()?;
        if let Some(tail) = tail {
            let mut counter = reader.clone();
            let mut total = 0_usize;
            while let count @ 1.. = counter.read()?.len() {
                total += count;
            }
            reader.lines_to_skip = total.saturating_sub(tail);
        }
        Ok(reader)
    }

    /// Makes the lines that were written since the last refresh readable.
    pub fn refresh(&mut self) -> io::Result<()> {
        self.lines_to_skip = 0;
        for cursor in &mut self.cursors {
            match cursor.refresh() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => cursor.end = 0,
                result => result?,
            }
        }
        // The full file is the older one.
        self.cursors.sort_by_key(|cursor| cursor.end < ACCESS_LOG_BYTES);
        Ok(())
    }

    /// Returns the next lines, or none at the end.
    pub fn read(&mut self) -> io::Result<Vec<String>> {
        while let Some(cursor) = self.cursors.iter_mut().find(|cursor| cursor.offset < cursor.end) {
            let chunk = cursor.read()?;
            let text = String::from_utf8_lossy(&chunk);
            let lines = text.lines().filter(|line| self.host.is_empty() || is_for_host(line, &self.host));
            let mut lines = lines.filter(|line| self.services.as_ref().is_none_or(|ids| is_for_service(line, ids)));
            self.lines_to_skip -= lines.by_ref().take(self.lines_to_skip).count();
            let lines: Vec<String> = lines.map(str::to_owned).collect();
            if !lines.is_empty() {
                return Ok(lines);
            }
        }
        Ok(Vec::new())
    }
}

impl Cursor {
    fn refresh(&mut self) -> io::Result<()> {
        let file = File::open(&self.path)?;
        let prefix = read_at(&file, 0, PREFIX_BYTES)?;
        if !prefix.starts_with(&self.prefix) {
            self.offset = 0;
        }
        (self.prefix, self.end) = (prefix, file.metadata()?.len());
        Ok(())
    }

    /// Reads whole lines. Stops until the next refresh at an unfinished line, or if the file was emptied.
    fn read(&mut self) -> io::Result<Vec<u8>> {
        let file = File::open(&self.path)?;
        let mut chunk = read_at(&file, self.offset, CHUNK_BYTES.min(self.end - self.offset))?;
        if read_at(&file, 0, PREFIX_BYTES)? != self.prefix {
            chunk.clear();
        }

        let length = memchr::memrchr(b'\n', &chunk).map_or(0, |at| at + 1);
        match length {
            0 if chunk.len() as u64 == CHUNK_BYTES => self.offset += CHUNK_BYTES,
            0 => self.end = self.offset,
            _ => self.offset += length as u64,
        }

        chunk.truncate(length);
        Ok(chunk)
    }
}

fn read_at(file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    let length = file.read_at(&mut bytes, offset)?;
    bytes.truncate(length);
    Ok(bytes)
}

fn is_for_service(line: &str, ids: &BTreeSet<String>) -> bool {
    #[derive(serde::Deserialize)]
    struct Entry<'a> {
        service_id: &'a str,
    }
    serde_json::from_str::<Entry<'_>>(line).is_ok_and(|entry| ids.contains(entry.service_id))
}

fn is_for_host(line: &str, wanted: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Entry<'a> {
        host: &'a str,
    }
    let Ok(Entry { host }) = serde_json::from_str(line) else { return false };
    let host = host.split_once(':').map_or(host, |(name, _port)| name).trim_end_matches('.');
    match wanted.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain)),
        None => host.eq_ignore_ascii_case(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_follows_rotation_and_waits_for_whole_lines() {
        let dir = tempfile::tempdir().unwrap();
        let write = |index: usize, text: &str| std::fs::write(dir.path().join(ACCESS_LOGS[index]), text).unwrap();
        write(1, &("x".repeat(ACCESS_LOG_BYTES as usize) + "\nold\n"));
        write(0, "new\nunfin");
        let mut reader = AccessLogReader::open(dir.path(), "", None, Some(2)).unwrap();
        assert_eq!([(); 3].map(|()| reader.read().unwrap().concat()), ["old", "new", ""]);

        for (contents, line) in
            [("new\nunfinished\n", "unfinished"), ("emptied and refilled\n", "emptied and refilled")]
        {
            write(0, contents);
            reader.refresh().unwrap();
            assert_eq!(reader.read().unwrap(), [line]);
        }
    }

    #[test]
    fn tail_counts_only_the_lines_of_visible_services() {
        let dir = tempfile::tempdir().unwrap();
        let lines = [r#"{"service_id":"own"}"#, r#"{"service_id":"other"}"#, r#"{"status":404}"#];
        std::fs::write(dir.path().join(ACCESS_LOGS[0]), lines.join("\n") + "\n").unwrap();

        let mut reader = AccessLogReader::open(dir.path(), "", Some(["own".into()].into()), Some(1)).unwrap();
        assert_eq!(reader.read().unwrap(), [lines[0]]);
    }

    #[test]
    fn host_filter_ignores_case_and_port_and_supports_wildcards() {
        let matches = |wanted| is_for_host(r#"{"host":"A.b.test.:8080"}"#, wanted);
        assert_eq!(["a.b.test", "*.b.test", "*.test", "b.test"].map(matches), [true, true, false, false]);
    }
}
