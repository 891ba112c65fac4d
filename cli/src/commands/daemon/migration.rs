//! Runs the recovery of an interrupted `orca migrate docker` in the daemon's process.

/// Starts watching the journal. Recovery scans volumes with blocking calls, so it has its own thread.
pub fn watch(config: &daemon::Config) {
    if config.safe_mode {
        return;
    }

    let root = config.data_dir.clone();
    let socket = config.run_dir.join("orca.sock");
    let thread = std::thread::Builder::new().name("migration".into());
    if let Err(error) = thread.spawn(move || migrate::watch(&root, &socket, &Log)) {
        tracing::warn!(%error, "failed to watch for interrupted migrations");
    }
}

struct Log;

impl migrate::Reporter for Log {
    fn working(&self, object: &str, status: &str) {
        tracing::info!(object, status, "migration from Docker");
    }

    fn done(&self, object: &str, status: &str) {
        self.working(object, status);
    }

    fn warn(&self, problem: &str) {
        tracing::warn!(problem, "migration from Docker");
    }
}
