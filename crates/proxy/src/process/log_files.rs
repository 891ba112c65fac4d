//! Writes the access log to two files in turn. The sandbox cannot create or rename files.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use model::proxy::control::ACCESS_LOGS;

/// The open files of the access log. Their sizes are the only state, so a draining proxy and its successor can share
/// them.
pub struct LogFiles {
    files: [File; 2],
    full_bytes: u64,
}

impl LogFiles {
    pub fn open(dir: &Path, full_bytes: u64) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        let [first, second] =
            ACCESS_LOGS.map(|name| File::options().append(true).create(true).mode(0o600).open(dir.join(name)));
        Ok(Self { files: [first?, second?], full_bytes })
    }

    fn append(&self, lines: &[u8]) -> io::Result<()> {
        let index = usize::from(self.files[0].metadata()?.len() >= self.full_bytes);
        let mut current = &self.files[index];
        let other = &self.files[1 - index];
        let size = current.metadata()?.len();
        if let Err(error) = current.write_all(lines) {
            // A full disk may have taken part of a line.
            current.set_len(size)?;
            return Err(error);
        }
        if size + lines.len() as u64 >= self.full_bytes { other.set_len(0) } else { Ok(()) }
    }
}

impl Write for LogFiles {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.files[0].lock()?;
        let appended = self.append(lines);
        self.files[0].unlock()?;
        appended.map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_writers_keep_the_newest_lines_within_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let mut writers = [(); 2].map(|()| LogFiles::open(dir.path(), 6).unwrap());
        for line in 1..=8 {
            writers[line % 2].write_all(format!("{line}\n").as_bytes()).unwrap();
        }
        let contents = ACCESS_LOGS.map(|name| std::fs::read_to_string(dir.path().join(name)).unwrap());
        assert_eq!(contents, ["7\n8\n", "4\n5\n6\n"]);
    }
}
