//! Unpacks a layer in a child process. Contains both the parent and the child side.
//!
//! The child process ensures that a hostile or corrupt layer cannot exhaust the daemon's memory or hang one of its
//! threads. The child writes only to the staging directory it is given, reports the result as one JSON line, and is
//! killed when the thread that started it exits.

use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use oci::Digest;
use oci::manifest::{parse_json, to_json};
use serde::{Deserialize, Serialize};

use super::unpack::unpack_layer;
use super::{Digests, Layer, UnpackStats};
use crate::archive::Limits;
use crate::error::{Error, Result};

/// Maximum number of bytes read from the child's report.
const REPORT_LIMIT: u64 = 64 << 10;

/// The request that the child receives as its only argument. Parent and child are always the same executable.
#[derive(Serialize, Deserialize)]
struct UnpackRequest {
    parent_pid: u32,
    blob: PathBuf,
    digest: Digest,
    size: u64,
    diff_id: Digest,
    chain_id: Digest,
    parents: Vec<PathBuf>,
    digests: Digests,
    into: PathBuf,
    entry_limit: u64,
    byte_limit: u64,
}

/// The result that the child prints to stdout.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum UnpackReport {
    Unpacked { entries: u64, bytes: u64 },
    Invalid(String),
    Failed(String),
}

/// Runs the `unpack` subcommand: unpacks the layer described by its single JSON argument, and prints the result to
/// stdout as one JSON line. Exits with 0 if the layer was unpacked completely, and 1 otherwise. `args` excludes the
/// executable and subcommand names.
pub fn unpack_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let (report, code) = match handle_request(args) {
        Ok(UnpackStats { entries, bytes }) => (UnpackReport::Unpacked { entries, bytes }, ExitCode::SUCCESS),
        Err(error) if error.is_invalid() => (UnpackReport::Invalid(error.to_string()), ExitCode::FAILURE),
        Err(error) => (UnpackReport::Failed(error.to_string()), ExitCode::FAILURE),
    };
    match to_json("report", &report) {
        Ok(line) => println!("{}", String::from_utf8_lossy(&line)),
        Err(error) => eprintln!("orca unpack: {error}"),
    }
    code
}

fn handle_request(args: impl IntoIterator<Item = OsString>) -> Result<UnpackStats> {
    let args: Vec<OsString> = args.into_iter().collect();
    let [request] = args.as_slice() else {
        return Err(Error::document("unpack request", "expected exactly one argument"));
    };
    let request: UnpackRequest = parse_json("unpack request", request.as_encoded_bytes())?;
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
        .map_err(|error| Error::io("set", "the parent death signal", error))?;

    let parent = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get().unsigned_abs());
    if parent != Some(request.parent_pid) {
        return Err(Error::document("unpack request", "the parent process has exited"));
    }

    let layer = Layer {
        blob: request.blob,
        digest: request.digest,
        size: request.size,
        diff_id: request.diff_id,
        chain_id: request.chain_id,
        parents: &request.parents,
        digests: request.digests,
    };
    unpack_layer(&layer, &request.into, Limits { entries: request.entry_limit, bytes: request.byte_limit })
}

/// Starts `program unpack …` for `layer` and waits for the child's report.
pub(super) fn run(program: &Path, layer: &Layer<'_>, into: &Path, limits: Limits) -> Result<UnpackStats> {
    let failed = |reason: String| Error::Unpack { layer: layer.diff_id, reason };
    let request = UnpackRequest {
        parent_pid: std::process::id(),
        blob: layer.blob.clone(),
        digest: layer.digest,
        size: layer.size,
        diff_id: layer.diff_id,
        chain_id: layer.chain_id,
        parents: layer.parents.to_vec(),
        digests: layer.digests,
        into: into.to_owned(),
        entry_limit: limits.entries,
        byte_limit: limits.bytes,
    };

    let request = String::from_utf8_lossy(&to_json("unpack request", &request)?).into_owned();
    let mut child = Command::new(program)
        .arg("unpack")
        .arg(request)
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| Error::io("start", program.display(), error))?;

    let mut line = Vec::new();
    let read = child.stdout.take().map(|stdout| stdout.take(REPORT_LIMIT).read_to_end(&mut line));
    let status = child.wait().map_err(|error| Error::io("wait for", program.display(), error))?;
    if let Some(Err(error)) = read {
        return Err(failed(format!("cannot read the unpack process's report: {error}")));
    }

    match serde_json::from_slice(&line) {
        Ok(UnpackReport::Unpacked { entries, bytes }) if status.success() => Ok(UnpackStats { entries, bytes }),
        Ok(UnpackReport::Invalid(reason)) => Err(Error::InvalidLayer { layer: layer.diff_id, reason }),
        Ok(UnpackReport::Failed(reason)) => Err(failed(reason)),
        _ => Err(failed(format!("the unpack process terminated with {status}"))),
    }
}
