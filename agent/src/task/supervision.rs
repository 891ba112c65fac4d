//! Limits what the daemon does to a container. A passive container gets no health probes or `post_start` hooks, and
//! stops only on request.

const QUARANTINED: &str = "quarantined, because this node's daemon crashed twice on this container or its service; it \
                           gets no health checks or restarts until it is replaced or Orca is upgraded";

/// The mode of the daemon. It only ever becomes stricter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Normal,
    /// New runs are left to the next daemon.
    ShuttingDown,
    /// Preparations are left to the next daemon too, and the container is passive.
    Safe,
}

/// What the daemon may do to a container. It is not saved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Supervision {
    mode: Mode,
    /// Whether the daemon has crashed repeatedly on this container.
    is_quarantined: bool,
}

impl Supervision {
    pub fn suspend_starts(&mut self) {
        if self.mode == Mode::Normal {
            self.mode = Mode::ShuttingDown;
        }
    }

    pub fn enter_safe_mode(&mut self) {
        self.mode = Mode::Safe;
    }

    pub fn set_quarantined(&mut self, is_quarantined: bool) {
        self.is_quarantined = is_quarantined;
    }

    pub fn are_starts_suspended(&self) -> bool {
        self.mode != Mode::Normal
    }

    pub fn is_in_safe_mode(&self) -> bool {
        self.mode == Mode::Safe
    }

    /// Returns why the container is left alone, if it is.
    pub fn passive_reason(&self) -> Option<&'static str> {
        let safe_mode = self.is_in_safe_mode().then_some(model::NodeConditions::SAFE_MODE);
        self.is_quarantined.then_some(QUARANTINED).or(safe_mode)
    }

    pub fn is_passive(&self) -> bool {
        self.passive_reason().is_some()
    }
}
