//! Counts visits and stores the count in a file, to demonstrate volumes.

use std::io::{Error, Result};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use sys::fs::{Durability, write_atomic};

use super::http::{self, Request, Response};

/// The visit count and the file that stores it.
struct Counter {
    file: PathBuf,
    count: Mutex<u64>,
}

impl Counter {
    fn open(file: &Path) -> Result<Self> {
        let count = match std::fs::read_to_string(file) {
            Ok(text) => text
                .trim()
                .parse()
                .map_err(|_| Error::other(format!("{} does not contain a number", file.display())))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
        Ok(Self { file: file.into(), count: Mutex::new(count) })
    }

    /// Increments and returns the count. The file is replaced atomically, so a kill leaves either the old or the new
    /// count.
    fn increment(&self) -> Result<u64> {
        let mut count = self.count.lock();
        let next = *count + 1;
        write_atomic(&self.file, format!("{next}\n").as_bytes(), 0o666, Durability::Synced)?;
        *count = next;
        Ok(next)
    }
}

/// Serves the counter over HTTP.
pub fn serve(address: SocketAddr, file: &Path) -> Result<()> {
    let counter = Counter::open(file)?;
    http::serve(address, move |request: Request| match request.path.as_str() {
        "/health" => Response::text("ok\n".into()),
        "/" => match counter.increment() {
            Ok(count) => Response::text(format!("{count}\n")),
            Err(error) => Response { status: 503, ..Response::text(format!("cannot save the count: {error}\n")) },
        },
        _ => Response::not_found(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_persists_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("count");
        assert_eq!(Counter::open(&file).unwrap().increment().unwrap(), 1);
        assert_eq!(Counter::open(&file).unwrap().increment().unwrap(), 2);
        std::fs::write(&file, "x").unwrap();
        assert!(Counter::open(&file).is_err());
    }
}
