//! The execs that clients have created. They are kept in memory, as in Docker.

use std::collections::VecDeque;
use std::sync::Arc;

use api::node::{ExecStart, TerminalSize};
use docker_types::parse::detach_keys::DetachKeys;
use docker_types::types::ExecInspect;
use model::access::Principal;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::http::{ApiError, Result};

/// The memory that the table may use, in bytes.
const TABLE_BYTES: usize = 32 << 20;
/// The minimum that an exec counts against [`TABLE_BYTES`], which limits the table to 4,096 entries.
const MIN_EXEC_BYTES: usize = 8 << 10;

/// One exec, from its creation until it is evicted.
pub struct Exec {
    id: String,
    owner: Principal,
    bytes: usize,
    pub detach_keys: DetachKeys,
    /// The request that starts the process. It is taken by the first start.
    pub request: Mutex<Option<ExecStart>>,
    pub state: Mutex<ExecInspect>,
    /// The latest terminal size. Clients resize concurrently with the start.
    pub size: watch::Sender<Option<TerminalSize>>,
}

impl Exec {
    pub fn new(owner: Principal, request: ExecStart, state: ExecInspect, detach_keys: DetachKeys) -> Self {
        let ExecStart { args, env, unset_env, user, working_dir, .. } = &request;
        let strings = args.iter().chain(env.keys()).chain(env.values()).chain(unset_env).chain(user).chain(working_dir);
        // `state` has a copy of the command.
        let bytes: usize = strings.map(|text| 2 * (size_of::<String>() + text.len())).sum();
        Self {
            id: request.id.clone(),
            owner,
            bytes: bytes.max(MIN_EXEC_BYTES),
            detach_keys,
            size: watch::Sender::new(request.size),
            request: Mutex::new(Some(request)),
            state: Mutex::new(state),
        }
    }
}

/// A bounded table of execs, in the order of their last use.
#[derive(Clone, Default)]
pub struct ExecTable(Arc<Mutex<VecDeque<Arc<Exec>>>>);

impl ExecTable {
    /// Adds an exec. To make room, evicts the least recently used execs that are not running.
    pub fn insert(&self, exec: Exec) -> Result<()> {
        if exec.bytes > TABLE_BYTES / 4 {
            return Err(ApiError::bad_request("the command and environment of the exec are too large"));
        }

        let mut execs = self.0.lock();
        let mut bytes = execs.iter().map(|exec| exec.bytes).sum::<usize>() + exec.bytes;
        for _ in 0..execs.len() {
            let Some(oldest) = execs.pop_front_if(|_| bytes > TABLE_BYTES) else { break };
            if oldest.state.lock().running {
                execs.push_back(oldest);
            } else {
                bytes -= oldest.bytes;
            }
        }

        if bytes > TABLE_BYTES {
            return Err(ApiError::unavailable("too many execs are running: retry when some have exited"));
        }

        execs.push_back(Arc::new(exec));
        Ok(())
    }

    /// Finds an exec of `caller`. The exec of another user is reported as missing.
    pub fn get(&self, caller: &Principal, id: &str) -> Result<Arc<Exec>> {
        let mut execs = self.0.lock();
        let index = execs.iter().rposition(|exec| exec.id == id && exec.owner == *caller);
        let exec = index.and_then(|index| execs.remove(index));
        execs.extend(exec.clone());
        exec.ok_or_else(|| ApiError::not_found(format!("No such exec instance: {id}")))
    }
}

#[cfg(test)]
mod tests {
    use model::access::Role;

    use super::*;

    fn user(name: &str) -> Principal {
        Principal::new(name, Role::Admin)
    }

    /// Returns an exec that fills a quarter of the table.
    fn exec(id: &str, running: bool) -> Exec {
        let request = ExecStart { id: id.into(), ..ExecStart::default() };
        let state = ExecInspect { running, ..ExecInspect::default() };
        Exec { bytes: TABLE_BYTES / 4, ..Exec::new(user("ann"), request, state, DetachKeys::parse("").unwrap()) }
    }

    #[test]
    fn only_the_creator_finds_an_exec() {
        let table = ExecTable::default();
        table.insert(exec("a", false)).unwrap();
        assert!(table.get(&user("bob"), "a").is_err());
        assert!(table.get(&user("ann"), "a").is_ok());
    }

    #[test]
    fn full_table_evicts_the_oldest_exec_that_is_not_running() {
        let table = ExecTable::default();
        for (id, running) in [("a", true), ("b", false), ("c", false), ("d", true), ("e", true)] {
            table.insert(exec(id, running)).unwrap();
        }
        assert_eq!(["a", "b", "c"].map(|id| table.get(&user("ann"), id).is_ok()), [true, false, true]);
        table.insert(exec("f", true)).unwrap();
        assert_eq!(table.insert(exec("g", true)).unwrap_err().status, 503);
    }
}
