//! Compresses a rotated log file in small steps. The shim is single-threaded, so compressing a 20 MB file in one call
//! would stall the container's output.

use std::fs::{self, File, FileTimes};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use flate2::write::GzEncoder;
use flate2::{Compression, GzBuilder};

/// Bytes compressed per step.
const STEP_BYTES: usize = 128 * 1024;

/// An in-progress gzip compression of a rotated log file.
pub struct Compressor {
    from: File,
    plain: PathBuf,
    partial: PathBuf,
    packed: PathBuf,
    encoder: GzEncoder<File>,
}

impl Compressor {
    /// Starts compressing the file `plain` into the gzip file `packed`. Returns `None` on failure, in which case the
    /// uncompressed file stays and log readers use it.
    pub fn open(plain: &Path, packed: &Path) -> Option<Self> {
        let from = File::open(plain).ok()?;
        let inode = from.metadata().ok()?.ino();
        let mut partial = packed.as_os_str().to_owned();
        partial.push(".tmp");
        let partial = PathBuf::from(partial);
        let into = File::options().write(true).create(true).truncate(true).mode(0o640).open(&partial).ok()?;
        // The inode number lets a log follower recognize the compressed copy of a file that it has already read.
        let encoder = GzBuilder::new().comment(format!("inode {inode}")).write(into, Compression::fast());
        Some(Self { from, plain: plain.into(), partial, packed: packed.into(), encoder })
    }

    /// Compresses the next chunk. Returns whether there is more to do.
    pub fn advance(&mut self) -> bool {
        match self.step() {
            Ok(more) => more,
            Err(_) => {
                // Most likely the disk is full.
                let _ = fs::remove_file(&self.partial);
                false
            }
        }
    }

    fn step(&mut self) -> io::Result<bool> {
        let mut chunk = vec![0; STEP_BYTES];
        let count = loop {
            match self.from.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                done => break done?,
            }
        };

        if count > 0 {
            self.encoder.write_all(&chunk[..count])?;
            return Ok(true);
        }

        self.encoder.try_finish()?;
        // Log readers use the modification time to skip files that are too old.
        let times = FileTimes::new().set_modified(self.from.metadata()?.modified()?);
        self.encoder.get_ref().set_times(times)?;

        // Rename before removing, so that one of the two files always exists.
        sys::fs::rename(&self.partial, &self.packed)?;
        fs::remove_file(&self.plain)?;
        Ok(false)
    }
}

impl Drop for Compressor {
    fn drop(&mut self) {
        // After a successful compression the temporary file no longer exists.
        let _ = fs::remove_file(&self.partial);
    }
}
