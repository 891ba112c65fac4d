//! What a node used between two readings, as it is stored. `api::metrics` defines the lists of values. Pure.

use api::metrics::usage::MEMORY;
use prost::Message;

/// The most bytes that the tag and the length of a nested message take.
const FRAMING: usize = 4;

/// A time on both of the host's clocks.
#[derive(Clone, Copy, Message)]
pub struct Moment {
    /// Identifies the boot from which `uptime_ms` counts.
    #[prost(fixed32, tag = "1")]
    pub boot: u32,
    #[prost(int64, tag = "2")]
    pub uptime_ms: i64,
    #[prost(int64, tag = "3")]
    pub wall_ms: i64,
}

impl Moment {
    /// Returns how many milliseconds before `now` this was. Only an earlier boot needs the wall clock, and has no age
    /// if that clock puts it after the start of this boot.
    pub fn age_ms(self, now: Self) -> Option<i64> {
        if self.boot == now.boot {
            return now.uptime_ms.checked_sub(self.uptime_ms);
        }
        now.wall_ms.checked_sub(self.wall_ms).filter(|age| *age >= now.uptime_ms)
    }
}

/// The service of a container or route. It is stored by name, because the history outlives it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Labels {
    #[prost(string, optional, tag = "1")]
    pub service: Option<String>,
    /// The stack or project.
    #[prost(string, optional, tag = "2")]
    pub stack: Option<String>,
    /// The stacks whose users may read the values.
    #[prost(string, repeated, tag = "3")]
    pub readers: Vec<String>,
}

/// The usage of one container. The IDs are shortened by [`key`].
#[derive(Message)]
pub struct Container {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(fixed64, optional, tag = "2")]
    pub task: Option<u64>,
    #[prost(float, repeated, tag = "3")]
    pub usage: Vec<f32>,
}

/// The containers and routes that have the same labels.
#[derive(Message)]
pub struct Group {
    #[prost(message, required, tag = "1")]
    pub labels: Labels,
    /// The sum of all containers, including those that are left out of `containers`.
    #[prost(float, repeated, tag = "2")]
    pub usage: Vec<f32>,
    #[prost(float, repeated, tag = "3")]
    pub requests: Vec<f32>,
    #[prost(message, repeated, tag = "4")]
    pub containers: Vec<Container>,
}

/// The rates during a period, and the amounts at its end.
#[derive(Message)]
pub struct Period {
    #[prost(message, required, tag = "1")]
    pub end: Moment,
    #[prost(uint32, tag = "2")]
    pub length_ms: u32,
    #[prost(float, repeated, tag = "3")]
    pub host: Vec<f32>,
    #[prost(message, repeated, tag = "4")]
    pub groups: Vec<Group>,
    /// Whether the proxy responded at both ends of the period, or was not needed.
    #[prost(bool, tag = "5")]
    pub has_requests: bool,
    #[prost(bool, tag = "6")]
    pub lacks_groups: bool,
    #[prost(bool, tag = "7")]
    pub lacks_containers: bool,
}

impl Period {
    /// Encodes the period in at most `max_bytes`. Single containers are left out before the sums of services, starting
    /// with those that use the least memory.
    pub fn encode_within(mut self, max_bytes: usize) -> Vec<u8> {
        let mut groups = std::mem::take(&mut self.groups);
        // The two flags may still be set, and take two bytes each.
        let mut bytes = self.encoded_len() + 4;
        let mut fits = |length: usize| {
            bytes += length + FRAMING;
            bytes <= max_bytes
        };

        let mut containers = Vec::new();
        groups.sort_by(|a, b| memory(&b.usage).total_cmp(&memory(&a.usage)));
        for (index, mut group) in groups.into_iter().enumerate() {
            containers.extend(group.containers.drain(..).map(|container| (index, container)));
            if fits(group.encoded_len()) {
                self.groups.push(group);
            } else {
                self.lacks_groups = true;
            }
        }

        containers.sort_by(|(_, a), (_, b)| memory(&b.usage).total_cmp(&memory(&a.usage)));
        for (index, container) in containers {
            match self.groups.get_mut(index).filter(|_| fits(container.encoded_len())) {
                Some(group) => group.containers.push(container),
                None => self.lacks_containers = true,
            }
        }
        self.encode_to_vec()
    }
}

fn memory(usage: &[f32]) -> f32 {
    usage.get(MEMORY).copied().unwrap_or(0.0)
}

/// Shortens the bits of a random ID.
pub fn key(bits: u128) -> u64 {
    ((bits >> 64) as u64).wrapping_add(bits as u64)
}
