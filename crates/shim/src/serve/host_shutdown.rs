//! Handles a shutdown of the host during which no daemon has stopped the container.

use std::time::Instant;

use model::shim::SHUTDOWN_FILE;

use super::Supervisor;
use super::clients::Role;

impl Supervisor {
    /// Records that the shutdown interrupted this run, so that an exit with 0 does not count as completion.
    pub(super) fn record_shutdown(&self) {
        self.bundle.append_log(SHUTDOWN_FILE, &format!("{}\n", self.spec.run_generation));
    }

    /// Sends the container its stop signal and starts the grace period, because systemd is stopping its scope.
    pub(super) fn stop_with_scope(&mut self) {
        let Some(scope) = &self.spec.scope else { return };
        if self.exited.is_some() || self.kill_at.is_some() {
            return;
        }

        self.record_shutdown();
        self.kill_at = Instant::now().checked_add(scope.grace);
        crate::cgroup::send_signal(self.pid, scope.stop_signal);

        self.end_holds(|_, _| true);
        if self.paused
            && let Err(error) = self.set_paused("resume", false)
        {
            self.log_warning(&error.to_string());
        }
    }

    /// Kills the container if its grace period has ended.
    pub(super) fn enforce_grace_period(&mut self) {
        if self.kill_at.take_if(|at| *at <= Instant::now()).is_some()
            && self.exited.is_none()
            && let Err(error) = self.kill(Role::Control, libc::SIGKILL, true)
        {
            self.log_warning(&error.to_string());
        }
    }
}
