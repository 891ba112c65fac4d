//! This node's audit log: the local changes that clients requested, and the requests that were denied. Changes to the
//! cluster state are recorded in that state instead.
//!
//! - `describe`: finds the action and the object of a request
//! - `file`: the bounded files
//! - `naming`: finds the name of a container that a request has by its ID
//! - `tap`: observes the first message of a gRPC body

mod describe;
mod file;
mod naming;
mod tap;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;

use api::types::AuditEvent;
use http::{Request, Response};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::{Code, Status};

use self::file::{LogFile, Record};
pub use self::naming::name_containers;

/// The sizes at which the files are rotated, in bytes.
const CHANGES_BYTES: u64 = 2 << 20;
const DENIALS_BYTES: u64 = 1 << 20;

/// Writes and reads the node's audit log. Clones share the log. The default value records nothing.
#[derive(Clone, Default)]
pub struct Recorder(Option<Arc<Files>>);

/// Denials have their own file, so that a flood of them cannot evict changes.
struct Files {
    changes: LogFile,
    denials: LogFile,
}

impl Recorder {
    /// Creates a recorder for the log in the daemon's data directory.
    pub fn new(data_dir: &Path) -> Self {
        let changes = LogFile::new(data_dir.join("audit/changes-v1.log"), CHANGES_BYTES);
        let denials = LogFile::new(data_dir.join("audit/denials-v1.log"), DENIALS_BYTES);
        Self(Some(Arc::new(Files { changes, denials })))
    }

    /// Records that `actor` was denied `operation`: a gRPC path, a REST route, or `connect`.
    pub fn denial(&self, actor: &str, operation: &str, reason: &str) {
        let Some(files) = &self.0 else { return };
        let name = describe::short_path(operation).to_owned();
        files.denials.append(Record { name, detail: reason.into(), ..Record::new(actor, "request", "deny") });
    }

    /// Starts recording a gRPC request that changes something. Serve the returned request, and pass its response to
    /// [`Change::finish`].
    pub fn change(&self, actor: &str, request: Request<Body>) -> (Request<Body>, Change) {
        let (Some(files), Some(call)) = (&self.0, describe::call(request.uri().path())) else {
            return (request, Change(None));
        };
        let target = request.headers().get(api::tunnel::NODE_HEADER).and_then(|node| node.to_str().ok());
        let record = Record {
            target: target.unwrap_or_default().into(),
            result: "interrupted".into(),
            ..Record::new(actor, call.kind, call.action)
        };

        let read_request = call.read_request;
        let read_response = call.read_response;
        let pending = Arc::new(Pending { files: files.clone(), record: Mutex::new(record), read_response });
        (request.map(|body| pending.clone().observe(body, read_request)), Change(Some(pending)))
    }

    /// Reads the changes and then the denials since a Unix time in nanoseconds. Blocks.
    ///
    /// # Errors
    /// Fails if a file exists but cannot be read.
    pub fn events(&self, since: i64) -> io::Result<impl Iterator<Item = AuditEvent> + use<>> {
        let mut records = Vec::new();
        for file in self.0.iter().flat_map(|files| [&files.changes, &files.denials]) {
            records.push(file.read()?);
        }
        Ok(records.into_iter().flatten().filter(move |record| record.at >= since).map(AuditEvent::from))
    }
}

/// A change in progress. If it is dropped because the client has gone, it is recorded as interrupted.
pub struct Change(Option<Arc<Pending>>);

impl Change {
    /// Notes whether the request was accepted. A streaming call may still fail later.
    pub fn finish(self, mut response: Response<Body>) -> Response<Body> {
        // The client may not be allowed to know the container.
        let name = response.headers_mut().remove(naming::NAME_HEADER);
        let Some(pending) = self.0 else { return response };
        if let Some(name) = name.as_ref().and_then(|name| name.to_str().ok()) {
            pending.record.lock().name_container(name);
        }

        // Keep only the code, because an error message may quote a secret.
        let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
        pending.record.lock().result = if code == Code::Ok { String::new() } else { format!("failed ({code:?})") };
        let read = pending.read_response.filter(|_| code == Code::Ok);
        response.map(|body| pending.observe(body, read))
    }
}

/// A record that is written when the last reference is dropped, that is, once both the object and the result are
/// known. A streaming call may respond before it has read its first message.
struct Pending {
    files: Arc<Files>,
    record: Mutex<Record>,
    read_response: Option<describe::Reader>,
}

impl Pending {
    fn observe(self: Arc<Self>, body: Body, read: Option<describe::Reader>) -> Body {
        let Some(read) = read else { return body };
        tap::first_message(body, move |message| {
            read(message, &mut self.record.lock());
        })
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.files.changes.append(std::mem::take(self.record.get_mut()));
    }
}
