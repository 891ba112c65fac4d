//! Lets Orca's daemon end a switch whose command has died.

use std::path::Path;
use std::time::Duration;

use super::{Migration, refuse};
use crate::document::text;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::journal::{Journal, Phase};
use crate::lock::Lock;
use crate::{Reporter, ownership, survey};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Attempts are limited, because each would start containers that the user has stopped since.
const ATTEMPTS: u32 = 8;

/// Recovers every abandoned switch of the daemon with the data directory `root`. Blocks the thread forever.
pub fn watch(root: &Path, socket: &Path, reporter: &dyn Reporter) {
    let mut reported = None;
    let mut delay = POLL_INTERVAL;
    loop {
        std::thread::sleep(delay);

        let result = poll(root, socket, reporter);
        delay = match &result {
            Err(Error::NotRecovered { left, .. }) if *left > 0 => POLL_INTERVAL * ATTEMPTS.saturating_sub(*left).pow(2),
            _ => POLL_INTERVAL,
        };

        let problem = result.err().map(|error| format!("cannot recover an interrupted migration: {error}"));
        if problem != reported
            && let Some(message) = &problem
        {
            reporter.warn(message);
        }
        reported = problem;
    }
}

fn poll(root: &Path, socket: &Path, reporter: &dyn Reporter) -> Result<()> {
    let Some(mut migration) = Migration::abandoned(root, socket)? else { return Ok(()) };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::Precondition(format!("cannot start a runtime: {error}")))?;
    runtime.block_on(migration.attempt(reporter))
}

impl Migration {
    fn abandoned(root: &Path, socket: &Path) -> Result<Option<Self>> {
        if !Journal::read(root)?.needs_recovery() {
            return Ok(None);
        }
        let Some(lock) = Lock::for_daemon(root)? else { return Ok(None) };

        // The command may have ended since the first read.
        let journal = Journal::read(root)?;
        if !journal.needs_recovery() {
            return Ok(None);
        }

        let docker = Engine { name: "Docker", socket: journal.docker_socket.clone() };
        let orca = Engine { name: "Orca", socket: socket.into() };
        Ok(Some(Self { docker, orca, root: root.into(), journal, _lock: lock }))
    }

    async fn attempt(&mut self, reporter: &dyn Reporter) -> Result<()> {
        // Waiting for a daemon uses no attempt.
        self.check_daemons().await?;

        let phase = self.phase();
        let left = self.journal.attempts_left.saturating_sub(1);
        self.journal.attempts_left = left;
        self.journal.save(&self.root, phase)?;

        reporter.working("Interrupted migration", "Recovering");
        match self.recover(reporter).await {
            Ok(()) => reporter.done("Interrupted migration", "Recovered"),
            Err(error) if self.phase() == Phase::Done => reporter.warn(&error.to_string()),
            Err(cause) => return Err(Error::NotRecovered { cause: Box::new(cause), left }),
        }
        Ok(())
    }

    async fn check_daemons(&self) -> Result<()> {
        let info = self.orca.get("/info").await?;
        super::check_docker(&self.docker, Path::new(text(&info["DockerRootDir"]))).await
    }

    async fn recover(&mut self, reporter: &dyn Reporter) -> Result<()> {
        if self.phase() == Phase::Starting && self.outdated().await?.is_empty() {
            self.start_remaining(reporter).await?;
            return self.finish().await;
        }

        refuse(&self.plan_undo().await?.blockers)?;
        refuse(&ownership::unconfirmed(&survey::inventory(&self.orca).await?, &self.journal))?;
        self.revert(reporter).await
    }

    /// Lets the daemon take over, from the journal's next write on.
    pub(super) fn allow_recovery(&mut self) {
        self.journal.docker_socket.clone_from(&self.docker.socket);
        self.journal.attempts_left = ATTEMPTS;
    }

    /// Leaves a failed start to the user, unless a daemon has gone away, as during a shutdown.
    pub(super) async fn leave_to_user(&mut self, reporter: &dyn Reporter) {
        if self.check_daemons().await.is_ok() {
            self.journal.attempts_left = 0;
            self.save_or_warn(reporter);
        }
    }

    /// Writes a change that only recovery needs, and whose failure must not keep containers down.
    pub(super) fn save_or_warn(&mut self, reporter: &dyn Reporter) {
        let phase = self.phase();
        if let Err(error) = self.journal.save(&self.root, phase) {
            reporter.warn(&error.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    struct Silent;

    impl Reporter for Silent {
        fn working(&self, _: &str, _: &str) {}
        fn done(&self, _: &str, _: &str) {}
        fn warn(&self, _: &str) {}
    }

    fn host(phase: Phase, attempts_left: u32) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        Journal { attempts_left, ..Journal::default() }.save(root.path(), phase).unwrap();
        root
    }

    fn abandoned(root: &Path) -> Option<Migration> {
        Migration::abandoned(root, &root.join("socket")).unwrap()
    }

    #[test]
    fn only_a_switch_with_attempts_left_is_recovered() {
        assert!(abandoned(host(Phase::Stopped, 1).path()).is_some());
        assert!(abandoned(host(Phase::Starting, 1).path()).is_some());
        assert!(abandoned(host(Phase::Starting, 0).path()).is_none());
        assert!(abandoned(host(Phase::Copying, 1).path()).is_none());
        assert!(abandoned(host(Phase::Done, 1).path()).is_none());
    }

    #[test]
    fn waiting_for_a_daemon_uses_no_attempt() {
        let root = host(Phase::Stopped, 1);
        let result = poll(root.path(), &root.path().join("socket"), &Silent);

        assert!(matches!(result, Err(Error::Connection { .. })));
        assert!(abandoned(root.path()).is_some());
    }

    #[tokio::test]
    async fn command_waits_for_the_daemon_and_then_excludes_it() {
        let root = host(Phase::Stopped, 1);
        let daemon = abandoned(root.path()).unwrap();
        let mut command = Box::pin(Lock::for_command(root.path(), || ()));
        assert!(command.as_mut().now_or_never().is_none());

        drop(daemon);
        let _lock = command.await.unwrap();
        assert!(abandoned(root.path()).is_none());
        assert!(Lock::for_command(root.path(), || ()).await.is_err());
    }
}
