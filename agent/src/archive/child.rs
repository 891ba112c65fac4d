//! The file helper, `orca files`: a single-threaded process that performs one operation on a container's files.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;

use image::fs_archive::{self, Change, ExtractOptions, OnConflict, Owner};

use super::protocol::{ArchiveRequest, ArchiveResponse, FileOperation, HelperError, Report, RootfsSource, Stat};
use super::rootfs::{Rootfs, open};

/// The maximum size of a request, in bytes. This is enough for an image with 500 layers.
const MAX_REQUEST_BYTES: u64 = 1 << 20;
/// The contents of large files are copied in parts of at least this size, which bypass the buffers.
const BUFFER: usize = 128 << 10;

/// Runs the `files` subcommand, which takes no arguments.
pub fn main(_args: impl IntoIterator<Item = OsString>) -> ExitCode {
    // Clear the umask, so that new files get exactly the requested modes.
    rustix::process::umask(rustix::fs::Mode::empty());
    let (report, code) = match handle_request() {
        Ok(response) => (Report::Done(response), ExitCode::SUCCESS),
        Err(failure) => (Report::Failed(failure), ExitCode::FAILURE),
    };
    let line = serde_json::to_string(&report).unwrap_or_default();
    // Ignore write errors, because the daemon may have exited.
    let _ = writeln!(io::stderr(), "{line}");
    code
}

fn handle_request() -> Result<ArchiveResponse, HelperError> {
    let mut input = BufReader::with_capacity(BUFFER, io::stdin().lock());
    let mut line = Vec::new();
    input.by_ref().take(MAX_REQUEST_BYTES).read_until(b'\n', &mut line).map_err(protocol_error)?;
    let request: ArchiveRequest = serde_json::from_slice(&line).map_err(|error| protocol_error(error.into()))?;
    let mut rootfs = open(&request.site)?;
    if let Some(map) = &request.stored_ids {
        rootfs.use_stored_ids(map);
    }
    if matches!(request.task, FileOperation::Extract { .. }) {
        rootfs.enter_userns()?;
    }

    // `Stdout` would split each write at its last newline.
    let stdout = io::stdout().as_fd().try_clone_to_owned().map_err(protocol_error)?;
    let mut output = BufWriter::with_capacity(BUFFER, File::from(stdout));
    let response = execute(&request, &rootfs, input, &mut output)?;
    output.flush().map_err(protocol_error)?;
    Ok(response)
}

fn execute(
    request: &ArchiveRequest,
    rootfs: &Rootfs,
    input: impl Read,
    output: &mut impl Write,
) -> Result<ArchiveResponse, HelperError> {
    match (&request.task, &request.site) {
        (FileOperation::Stat { path }, _) => Ok(ArchiveResponse::Stat(Stat::from(rootfs.root()?.stat(path)?))),
        (FileOperation::Pack { path, name }, _) => {
            let stat = Stat::from(rootfs.root()?.stat(path)?);
            json_line(output, &stat)?;
            Ok(ArchiveResponse::Packed(fs_archive::pack(rootfs.root()?, path, name, &rootfs.ids, output)?))
        }
        (FileOperation::Extract { path, keep_owners, owner, replace, keep_directories, remove }, _) => {
            for removed in remove {
                fs_archive::remove(rootfs.root()?, &[path.as_slice(), b"/", removed].concat())?;
            }

            let owner = match owner {
                Some(ids) => rootfs.user(*ids)?,
                None if *keep_owners => Owner::Preserve(rootfs.ids.clone()),
                None => rootfs.superuser(),
            };

            let on_conflict = if *replace { OnConflict::Replace } else { OnConflict::Fail };
            let keep_directories = *keep_directories;
            let options = ExtractOptions { owner, on_conflict, keep_directories, rename: None };

            let extracted = fs_archive::extract(input, rootfs.root()?, path, options)?;
            Ok(ArchiveResponse::Extracted(extracted))
        }
        (FileOperation::Changes, RootfsSource::Layers { lower, upper }) => {
            let mut emit = |change: Change| json_line(output, &(change.kind, change.path)).map_err(into_image);
            fs_archive::changes(upper, lower, &mut emit)?;
            Ok(ArchiveResponse::Changes)
        }
        (FileOperation::Layer { mount_points, newest }, RootfsSource::Layers { lower, upper }) => {
            let rules = fs_archive::LayerOptions { mount_points: mount_points.clone(), max_mtime: *newest };
            Ok(ArchiveResponse::Packed(fs_archive::pack_layer(upper, lower, &rootfs.ids, &rules, output)?))
        }
        (FileOperation::Changes | FileOperation::Layer { .. }, _) => {
            Err(protocol_error(io::ErrorKind::InvalidInput.into()))
        }
    }
}

fn json_line(output: &mut impl Write, value: &impl serde::Serialize) -> Result<(), HelperError> {
    let mut line = serde_json::to_vec(value).map_err(|error| protocol_error(error.into()))?;
    line.push(b'\n');
    output.write_all(&line).map_err(protocol_error)
}

fn into_image(failure: HelperError) -> image::Error {
    image::Error::Io { action: "report", what: "a change".into(), source: io::Error::other(failure.message) }
}

fn protocol_error(error: io::Error) -> HelperError {
    HelperError {
        missing_path: None,
        invalid: false,
        message: format!("communication with the daemon failed: {error}"),
    }
}

impl From<image::Error> for HelperError {
    fn from(error: image::Error) -> Self {
        use image::Error as E;
        let read_only = matches!(&error, E::Io { source, .. } if source.kind() == io::ErrorKind::ReadOnlyFilesystem);
        let invalid = matches!(
            &error,
            E::InvalidArchive { .. } | E::InvalidEntry { .. } | E::LimitExceeded { .. } | E::Rootfs { .. }
        );
        let message = if read_only {
            format!("{error}: the container's root file system, or the volume at that path, is mounted read-only")
        } else {
            error.to_string()
        };

        let missing_path = if let E::NoSuchPath { path } = error { Some(path) } else { None };
        Self { missing_path, invalid: invalid || read_only, message }
    }
}
