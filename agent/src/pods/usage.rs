//! Reads the resource usage of pods and their containers.

use std::path::Path;

use cgroup::Cgroup;
use cgroup::usage::{CounterFiles, Usage};
use model::{ContainerId, NamespaceMode};

use super::sandbox::Sandbox;
use super::sandboxes::Pods;
use crate::stats::Reader;

/// The counters of a cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub usage: Usage,
    /// Anonymous memory in bytes.
    pub rss: u64,
    pub page_faults: u64,
    pub major_page_faults: u64,
    /// The elapsed periods of the CPU quota.
    pub periods: u64,
    /// The periods in which the quota ran out.
    pub throttled_periods: u64,
}

impl Counters {
    /// Returns the memory in bytes that the kernel cannot easily reclaim.
    pub fn working_set(&self) -> u64 {
        self.usage.memory.saturating_sub(self.usage.inactive_file)
    }
}

/// The traffic of a network interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    pub interface: String,
    pub received_bytes: u64,
    pub receive_errors: u64,
    pub sent_bytes: u64,
    pub send_errors: u64,
}

impl Pods {
    /// Reads the counters of a running container. Blocks.
    pub fn member_counters(&self, id: ContainerId) -> Counters {
        read(&self.containers.cgroup(id))
    }

    /// Measures a container's writable layer in bytes. Blocks.
    pub fn written_bytes(&self, id: ContainerId) -> u64 {
        image_io::tree::size::allocated_size(&self.containers.upper(id))
    }

    /// Reads the counters of a pod's cgroup. If it has none, adds up those of its containers. Blocks.
    pub fn pod_counters(&self, sandbox: &Sandbox) -> Counters {
        if let Some(parent) = sandbox.record.spec.cgroup_parent.as_ref().filter(|parent| parent.starts_with('/')) {
            return read(&Cgroup::new(Path::new(parent)));
        }

        let mut sum = Counters::default();
        for member in self.containers.pod_members(Some(sandbox.record.id)) {
            let Counters { usage, rss, page_faults, major_page_faults, .. } = self.member_counters(member.id);
            sum.usage.cpu += usage.cpu;
            sum.usage.memory += usage.memory;
            sum.usage.inactive_file += usage.inactive_file;
            sum.usage.pids += usage.pids;
            sum.rss += rss;
            sum.page_faults += page_faults;
            sum.major_page_faults += major_page_faults;
        }
        sum
    }

    /// Reads the traffic of a pod's own interfaces. There is none while no container runs. Blocks.
    pub fn pod_traffic(&self, sandbox: &Sandbox) -> Vec<Traffic> {
        let pid = self.containers.pod_members(Some(sandbox.record.id)).iter().find_map(|member| member.status.pid);
        let pid = pid.filter(|_| sandbox.record.spec.network == NamespaceMode::Private);

        let traffic = |interface: api::node::InterfaceUsage| {
            let (received, sent) = interface.received.zip(interface.sent).unwrap_or_default();
            Traffic {
                interface: interface.name,
                received_bytes: received.bytes,
                receive_errors: received.errors,
                sent_bytes: sent.bytes,
                send_errors: sent.errors,
            }
        };
        Reader::default().details(&Cgroup::none(), pid).interfaces.into_iter().map(traffic).collect()
    }
}

fn read(cgroup: &Cgroup) -> Counters {
    let mut files = CounterFiles::default();
    let details = files.details(cgroup);
    let stat = &details.memory_stat;
    let value = |v1: &str, v2: &str| stat.get(v1).or(stat.get(v2)).copied().unwrap_or_default();

    Counters {
        usage: files.usage(cgroup),
        rss: value("total_rss", "anon"),
        page_faults: value("total_pgfault", "pgfault"),
        major_page_faults: value("total_pgmajfault", "pgmajfault"),
        periods: details.periods,
        throttled_periods: details.throttled_periods,
    }
}
