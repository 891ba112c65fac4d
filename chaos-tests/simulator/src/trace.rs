//! A human-readable trace of events, and a hash of it for comparing two runs.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of lines retained for a failure report.
const MAX_LINES: usize = 150;

/// The most recent events and a hash of all events.
#[derive(Debug, Clone)]
pub struct Trace {
    hash: u64,
    events: u64,
    last: VecDeque<(Duration, String)>,
}

impl Default for Trace {
    fn default() -> Self {
        // The FNV-1a offset basis.
        Self { hash: 0xcbf2_9ce4_8422_2325, events: 0, last: VecDeque::new() }
    }
}

impl Trace {
    /// Records an event.
    pub fn record(&mut self, now: Duration, line: impl Into<String>) {
        let line = line.into();
        for byte in now.as_nanos().to_le_bytes().iter().chain(line.as_bytes()) {
            self.hash = (self.hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        self.events += 1;
        if self.last.len() == MAX_LINES {
            self.last.pop_front();
        }
        self.last.push_back((now, line));
    }

    /// Returns the hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the most recent events, one per line.
    pub fn text(&self) -> String {
        self.last.iter().map(|(at, line)| format!("{:>12.6} {line}\n", at.as_secs_f64())).collect()
    }
}
