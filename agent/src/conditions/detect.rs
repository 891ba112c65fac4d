//! Derives a node's conditions from periodic samples, with hysteresis. Pure.

use model::NodeConditions;

/// The free and the total amount of a resource. A total of 0 means that it is unlimited or unknown.
#[derive(Debug, Clone, Copy, Default)]
pub struct Capacity {
    pub free: u64,
    pub total: u64,
}

impl Capacity {
    /// Returns whether less than `percent` of the total is free, and also less than `enough`. Once a resource is low,
    /// it needs half as much again to recover.
    fn is_low(self, percent: u64, enough: u64, was_low: bool) -> bool {
        let threshold = (self.total / 100 * percent).min(enough);
        self.free < if was_low { threshold + threshold / 2 } else { threshold }
    }
}

/// The capacity of a file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct Disk {
    pub bytes: Capacity,
    pub inodes: Capacity,
}

impl Disk {
    /// Returns whether the disk is under pressure, given whether it was before.
    pub fn is_low(self, was_low: bool) -> bool {
        self.bytes.is_low(10, 5 << 30, was_low) || self.inodes.is_low(5, 100_000, was_low)
    }
}

/// One measurement of the node. `None` means that a value is unknown, which leaves its condition unchanged.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    pub disk: Option<Disk>,
    /// The host's memory in bytes.
    pub memory: Option<Capacity>,
    /// Whether the node has mesh peers, and none has responded since the previous sample.
    pub is_mesh_silent: Option<bool>,
    pub is_raft_stalled: Option<bool>,
    pub write: Option<WriteProbe>,
    pub has_unreachable_peer: bool,
    pub has_clone: bool,
}

/// The state of a test write to the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteProbe {
    Succeeded,
    Failed,
    /// The write has not returned yet. Holds the number of writes that the block device has completed, if it is known.
    Pending(Option<u64>),
}

/// Distinguishes a hung disk from a busy one, which keeps completing other writes while the probe waits.
#[derive(Debug, Default)]
struct Stall {
    /// The number of samples for which the probe has been pending.
    pending: u32,
    /// The number of samples since the device completed a write.
    idle: u32,
    device_writes: Option<u64>,
}

impl Stall {
    /// The limits in samples: for a device that completes nothing, for one without statistics, and for a busy one.
    const IDLE_MAX: u32 = 10;
    const UNKNOWN_MAX: u32 = 25;
    const BUSY_MAX: u32 = 150;

    /// Returns whether the disk is failing, or `None` if it is too early to know.
    fn is_failing(&mut self, probe: Option<WriteProbe>) -> Option<bool> {
        let Some(WriteProbe::Pending(device_writes)) = probe else {
            *self = Self::default();
            return probe.map(|probe| probe == WriteProbe::Failed);
        };

        self.pending = self.pending.saturating_add(1);
        self.idle = if device_writes == self.device_writes { self.idle.saturating_add(1) } else { 0 };
        self.device_writes = device_writes;

        let idle_max = if device_writes.is_some() { Self::IDLE_MAX } else { Self::UNKNOWN_MAX };
        (self.idle >= idle_max || self.pending >= Self::BUSY_MAX).then_some(true)
    }
}

/// A flag that changes only after several consecutive samples disagree with it.
#[derive(Debug, Default)]
pub struct Debounced<const SET_AFTER: u8, const CLEAR_AFTER: u8> {
    pub is_set: bool,
    pub disagreeing: u8,
}

impl<const SET_AFTER: u8, const CLEAR_AFTER: u8> Debounced<SET_AFTER, CLEAR_AFTER> {
    /// Records a sample and returns the flag.
    pub fn update(&mut self, sample: Option<bool>) -> bool {
        self.disagreeing = if sample == Some(!self.is_set) { self.disagreeing + 1 } else { 0 };
        if self.disagreeing >= if self.is_set { CLEAR_AFTER } else { SET_AFTER } {
            *self = Self { is_set: !self.is_set, disagreeing: 0 };
        }
        self.is_set
    }
}

/// The state that is carried from one sample to the next.
#[derive(Debug, Default)]
pub struct Detector {
    disk: Debounced<1, 2>,
    memory: Debounced<3, 5>,
    /// Five samples outlast a lost WireGuard handshake, which is retried after 5 s.
    mesh: Debounced<5, 2>,
    raft: Debounced<1, 2>,
    stall: Stall,
    write: Debounced<2, 2>,
}

impl Detector {
    /// Returns whether the disk has failed, or its latest test write has.
    pub fn suspects_disk(&self) -> bool {
        self.write.is_set || self.write.disagreeing > 0
    }

    /// Records a sample and returns the resulting conditions.
    pub fn step(&mut self, sample: Sample) -> NodeConditions {
        let is_disk_low = sample.disk.map(|disk| disk.is_low(self.disk.is_set));
        let is_memory_low = sample.memory.map(|memory| memory.is_low(5, 256 << 20, self.memory.is_set));

        // The samples between two results must not restart the count.
        if let Some(is_failing) = self.stall.is_failing(sample.write) {
            self.write.update(Some(is_failing));
        }

        NodeConditions {
            disk_pressure: self.disk.update(is_disk_low),
            memory_pressure: self.memory.update(is_memory_low),
            mesh_unreachable: self.mesh.update(sample.is_mesh_silent),
            raft_stalled: self.raft.update(sample.is_raft_stalled),
            disk_failed: self.write.is_set,
            assignments_failed: false,
            peer_unreachable: sample.has_unreachable_peer,
            cloned: sample.has_clone,
            stopping: false,
            safe_mode: false,
        }
    }
}

/// Parses the available and the total memory from `/proc/meminfo` (`proc_meminfo(5)`).
pub fn parse_meminfo(text: &str) -> Option<Capacity> {
    let bytes = |key: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(key))?;
        value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
    };
    Some(Capacity { free: bytes("MemAvailable:")?, total: bytes("MemTotal:")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(free: u64, total: u64) -> Disk {
        Disk { bytes: Capacity { free, total }, ..Disk::default() }
    }

    /// Returns one character per sample: `!` if the node then has a condition, and `.` otherwise.
    fn timeline(samples: impl IntoIterator<Item = Sample>) -> String {
        let mut detector = Detector::default();
        samples.into_iter().map(|sample| if detector.step(sample).is_empty() { '.' } else { '!' }).collect()
    }

    #[test]
    fn disk_pressure_needs_a_low_share_and_a_low_amount() {
        assert!(!disk(50 << 30, 1 << 40).is_low(true));
        assert!(!disk(40 << 20, 96 << 20).is_low(true));
        assert!(disk(4 << 30, 1 << 40).is_low(false));
        assert!(disk(5 << 20, 96 << 20).is_low(false));
        assert!(!disk(0, 0).is_low(true));
        assert!(Disk { inodes: Capacity { free: 10, total: 1000 }, ..disk(100, 100) }.is_low(false));
    }

    #[test]
    fn disk_pressure_ends_at_a_higher_threshold() {
        let sample = |free| Sample { disk: Some(disk(free, 100)), ..Sample::default() };
        assert_eq!(timeline([11, 9, 11, 14, 14, 15, 15, 11].map(sample)), ".!!!!!..");
    }

    #[test]
    fn short_memory_peak_is_no_pressure() {
        let text = |free: u32| format!("MemTotal:  1000 kB\nMemFree:  1 kB\nMemAvailable:  {free} kB\n");
        let sample = |free| Sample { memory: parse_meminfo(&text(free)), ..Sample::default() };
        assert_eq!(timeline([9, 9, 500, 9, 9, 9, 500].map(sample)), ".....!!");
    }

    #[test]
    fn lost_echoes_and_unknown_samples_do_not_change_the_mesh_condition() {
        let sample = |it| Sample { is_mesh_silent: (it != '?').then_some(it == 's'), ..Sample::default() };
        assert_eq!(timeline("ssss-sssss??-s--".chars().map(sample)), ".........!!!!!!.");
    }

    fn write(probe: WriteProbe) -> Sample {
        Sample { write: Some(probe), ..Sample::default() }
    }

    #[test]
    fn busy_disk_gets_much_longer_than_a_hung_one() {
        let fails_at = |writes: fn(u64) -> Option<u64>| {
            timeline((0..200).map(writes).map(WriteProbe::Pending).map(write)).find('!')
        };

        assert_eq!(fails_at(|_| Some(7)), Some(11));
        assert_eq!(fails_at(|_| None), Some(25));
        assert_eq!(fails_at(|sample| Some(sample / 5)), Some(150));
    }

    #[test]
    fn two_results_in_a_row_change_the_disk_condition() {
        let probe = |it| match it {
            'x' => WriteProbe::Failed,
            '-' => WriteProbe::Succeeded,
            _ => WriteProbe::Pending(None),
        };
        assert_eq!(timeline("x-x?x-x-?-".chars().map(probe).map(write)), "....!!!!!.");
    }
}
