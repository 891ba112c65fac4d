//! Maps OCI resource limits to cgroup files, with the values and order of runc (opencontainers/cgroups). Pure.
//!
//! A limit of 0 is not set, and -1 is unlimited. See `cgroup-v1` and `cgroup-v2.rst` in the kernel's
//! `Documentation/admin-guide`.

use std::collections::BTreeMap;

use oci_spec::runtime::{LinuxBlockIo, LinuxCpu, LinuxMemory, LinuxResources};

/// The kernel's default CPU quota period, in microseconds.
const PERIOD: u64 = 100_000;

/// A cgroup file and the value to write to it.
pub struct Setting {
    pub file: String,
    /// For a cpuset, empty for the value of the parent cgroup.
    pub value: String,
}

/// The properties of the kernel that decide which files exist.
#[derive(Clone, Copy)]
pub struct Kernel {
    pub unified: bool,
    /// Whether block I/O weights belong to the BFQ scheduler.
    pub bfq: bool,
}

/// Returns the writes that take a cgroup from the limits `before` to the limits `wanted`.
pub fn changes(before: Option<&LinuxResources>, wanted: &LinuxResources, kernel: Kernel) -> Vec<Setting> {
    let mut table = Table::new(wanted, kernel);
    for old in before.into_iter().flat_map(|before| Table::new(before, kernel).0) {
        if table.0.iter().all(|new| new.file != old.file) {
            table.put(&old.file, initial_value(&old.file));
        }
    }
    table.0
}

struct Table(Vec<Setting>);

impl Table {
    fn new(resources: &LinuxResources, kernel: Kernel) -> Self {
        let mut table = Self(Vec::new());
        table.put("pids.max", non_zero(resources.pids().as_ref().map(|pids| pids.limit())).map(number_or_max));
        if let Some(memory) = resources.memory() {
            table.memory(memory, kernel);
        }
        if let Some(io) = resources.block_io() {
            table.io_weights(io, kernel);
            table.io_throttles(io, kernel);
        }
        if let Some(cpu) = resources.cpu() {
            table.cpu(cpu, kernel);
        }
        table.huge_pages(resources, kernel);
        table.network(resources, kernel);
        table.rdma(resources);
        table.unified(resources);
        table
    }

    fn put(&mut self, file: &str, value: Option<impl ToString>) {
        self.0.extend(value.map(|value| Setting { file: file.to_owned(), value: value.to_string() }));
    }

    fn memory(&mut self, memory: &LinuxMemory, kernel: Kernel) {
        let limit = non_zero(memory.limit());
        let total = non_zero(memory.swap()).or(limit.filter(|limit| *limit < 0));
        let reservation = non_zero(memory.reservation());

        if kernel.unified {
            // OCI limits memory plus swap, and cgroup v2 only swap. The kernel rejects a negative difference.
            let swap = total.map(|total| match limit {
                Some(limit) if limit > 0 && total > 0 => (total - limit).to_string(),
                _ => number_or_max(total),
            });
            self.put("memory.swap.max", swap);
            self.put("memory.max", limit.map(number_or_max));
            self.put("memory.low", reservation.map(number_or_max));
        } else {
            self.put("memory.limit_in_bytes", limit);
            self.put("memory.memsw.limit_in_bytes", total);
            self.put("memory.soft_limit_in_bytes", reservation);
            self.put("memory.oom_control", non_zero(memory.disable_oom_killer()).map(u8::from));
            self.put("memory.swappiness", memory.swappiness());
        }
    }

    fn io_weights(&mut self, io: &LinuxBlockIo, kernel: Kernel) {
        let weight = non_zero(io.weight());
        let (file, device_file) = match (kernel.unified, kernel.bfq) {
            (false, false) => ("blkio.weight", "blkio.weight_device"),
            (false, true) => ("blkio.bfq.weight", "blkio.bfq.weight_device"),
            (true, true) => ("io.bfq.weight", "io.bfq.weight"),
            (true, false) => return self.put("io.weight", weight.map(io_weight)),
        };

        self.put(file, weight);
        self.put("blkio.leaf_weight", non_zero(io.leaf_weight()).filter(|_| !kernel.unified));
        for device in io.weight_device().iter().flatten() {
            let line =
                non_zero(device.weight()).map(|weight| format!("{}:{} {weight}", device.major(), device.minor()));
            self.put(device_file, line);
        }
    }

    fn io_throttles(&mut self, io: &LinuxBlockIo, kernel: Kernel) {
        for (devices, v1_file, v2_key) in [
            (io.throttle_read_bps_device(), "blkio.throttle.read_bps_device", "rbps="),
            (io.throttle_write_bps_device(), "blkio.throttle.write_bps_device", "wbps="),
            (io.throttle_read_iops_device(), "blkio.throttle.read_iops_device", "riops="),
            (io.throttle_write_iops_device(), "blkio.throttle.write_iops_device", "wiops="),
        ] {
            let (file, key) = if kernel.unified { ("io.max", v2_key) } else { (v1_file, "") };
            for device in devices.iter().flatten() {
                // A rate of 0 lifts the limit, but only cgroup v1 accepts it.
                let rate = if kernel.unified && device.rate() == 0 { "max".into() } else { device.rate().to_string() };
                self.put(file, Some(format!("{}:{} {key}{rate}", device.major(), device.minor())));
            }
        }
    }

    fn cpu(&mut self, cpu: &LinuxCpu, kernel: Kernel) {
        // The kernel rejects a weight for an idle cgroup.
        let shares = non_zero(cpu.shares()).filter(|_| cpu.idle() != Some(1));
        let quota = non_zero(cpu.quota());
        let period = non_zero(cpu.period());

        if kernel.unified {
            let max = format!("{} {}", number_or_max(quota.unwrap_or(-1)), period.unwrap_or(PERIOD));
            self.put("cpu.weight", shares.map(cpu_weight));
            self.put("cpu.max", (quota.is_some() || period.is_some()).then_some(max));
            self.put("cpu.max.burst", cpu.burst());
        } else {
            self.put("cpu.shares", shares);
            self.put("cpu.cfs_period_us", period);
            self.put("cpu.cfs_quota_us", quota);
            self.put("cpu.cfs_burst_us", cpu.burst());
            self.put("cpu.rt_period_us", non_zero(cpu.realtime_period()));
            self.put("cpu.rt_runtime_us", non_zero(cpu.realtime_runtime()));
        }

        self.put("cpu.idle", cpu.idle());
        self.put("cpuset.cpus", non_zero(cpu.cpus().as_deref()));
        self.put("cpuset.mems", non_zero(cpu.mems().as_deref()));
    }

    fn huge_pages(&mut self, resources: &LinuxResources, kernel: Kernel) {
        for pages in resources.hugepage_limits().iter().flatten() {
            let suffix = if kernel.unified { "max" } else { "limit_in_bytes" };
            let limit = if kernel.unified { number_or_max(pages.limit()) } else { pages.limit().to_string() };
            self.put(&format!("hugetlb.{}.{suffix}", pages.page_size()), Some(&limit));
            // With a limit on reservations, mmap fails instead of a later page fault.
            self.put(&format!("hugetlb.{}.rsvd.{suffix}", pages.page_size()), Some(&limit));
        }
    }

    fn network(&mut self, resources: &LinuxResources, kernel: Kernel) {
        let Some(network) = resources.network().as_ref().filter(|_| !kernel.unified) else { return };
        self.put("net_cls.classid", non_zero(network.class_id()));
        for interface in network.priorities().iter().flatten() {
            self.put("net_prio.ifpriomap", Some(format!("{} {}", interface.name(), interface.priority())));
        }
    }

    fn rdma(&mut self, resources: &LinuxResources) {
        let devices: BTreeMap<_, _> = resources.rdma().iter().flatten().collect();
        for (device, limits) in devices {
            self.put("rdma.max", limits.hca_handles().map(|count| format!("{device} hca_handle={count}")));
            self.put("rdma.max", limits.hca_objects().map(|count| format!("{device} hca_object={count}")));
        }
    }

    /// Adds the files that the configuration names directly. The kernel accepts one line per write.
    fn unified(&mut self, resources: &LinuxResources) {
        let files: BTreeMap<_, _> = resources.unified().iter().flatten().collect();
        for (file, text) in files {
            for line in text.lines().filter(|line| !line.is_empty()) {
                self.put(file, Some(line));
            }
        }
    }
}

/// Returns the value that lifts the limit in `file`, or `None` if an update cannot remove it.
fn initial_value(file: &str) -> Option<&'static str> {
    Some(match file {
        "cpu.max" => "max 100000",
        "cpu.cfs_period_us" => "100000",
        "cpu.rt_period_us" => "1000000",
        "cpu.rt_runtime_us" | "memory.low" => "0",
        "cpu.shares" => "1024",
        // The kernel refuses to empty the set of a cgroup with processes, so the parent's is copied.
        "cpuset.cpus" | "cpuset.mems" => "",
        "memory.max" | "memory.swap.max" | "pids.max" => "max",
        "cpu.weight" | "io.weight" | "io.bfq.weight" | "blkio.bfq.weight" => "100",
        "blkio.weight" => "500",
        "cpu.cfs_quota_us" | "memory.limit_in_bytes" | "memory.memsw.limit_in_bytes" | "memory.soft_limit_in_bytes" => {
            "-1"
        }
        _ => return None,
    })
}

fn non_zero<T: Default + PartialEq>(value: Option<T>) -> Option<T> {
    value.filter(|value| *value != T::default())
}

fn number_or_max(value: i64) -> String {
    if value < 0 { "max".to_owned() } else { value.to_string() }
}

/// Converts CPU shares to a v2 weight. The curve maps the minimum, default and maximum (2, 1024 and 262,144) to those
/// of the weight (1, 100 and 10,000).
fn cpu_weight(shares: u64) -> u64 {
    let log = (shares.clamp(2, 262_144) as f64).log2();
    10_f64.powf((log - 1.0) * (log + 126.0) / 612.0).ceil() as u64
}

/// Converts a block I/O weight (10 to 1000) to the range of `io.weight` (1 to 10,000).
fn io_weight(weight: u16) -> u32 {
    1 + u32::from(weight.saturating_sub(10)) * 9999 / 990
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    const V1: Kernel = Kernel { unified: false, bfq: false };
    const V2: Kernel = Kernel { unified: true, bfq: false };

    fn update(before: &Value, wanted: &Value, kernel: Kernel) -> String {
        let parse = |value: &Value| from_value::<LinuxResources>(value.clone()).unwrap();
        let settings = changes(Some(&parse(before)), &parse(wanted), kernel);
        settings.iter().map(|it| format!("{}={}", it.file, it.value)).collect::<Vec<_>>().join(" ")
    }

    fn start(wanted: &Value, kernel: Kernel) -> String {
        update(&json!({}), wanted, kernel)
    }

    #[test]
    fn limits_map_to_cgroup_v1_and_v2_files() {
        let all = json!({
            "cpu": {"quota": 5000, "period": 9000, "shares": 512, "cpus": "0-1", "mems": "0", "realtimeRuntime": 5},
            "memory": {"limit": 100, "swap": 150, "reservation": 40, "swappiness": 0, "disableOOMKiller": true},
            "pids": {"limit": 7},
        });

        let v1 = "pids.max=7 memory.limit_in_bytes=100 memory.memsw.limit_in_bytes=150 memory.soft_limit_in_bytes=40 \
                  memory.oom_control=1 memory.swappiness=0 cpu.shares=512 cpu.cfs_period_us=9000 \
                  cpu.cfs_quota_us=5000 cpu.rt_runtime_us=5 cpuset.cpus=0-1 cpuset.mems=0";
        let v2 = "pids.max=7 memory.swap.max=50 memory.max=100 memory.low=40 cpu.weight=59 cpu.max=5000 9000 \
                  cpuset.cpus=0-1 cpuset.mems=0";
        assert_eq!(start(&all, V1), v1);
        assert_eq!(start(&all, V2), v2);
        assert_eq!(update(&all, &all, V2), v2);

        let v1 = "pids.max=max memory.limit_in_bytes=-1 memory.memsw.limit_in_bytes=-1 memory.soft_limit_in_bytes=-1 \
                  cpu.shares=1024 cpu.cfs_period_us=100000 cpu.cfs_quota_us=-1 cpu.rt_runtime_us=0 cpuset.cpus= \
                  cpuset.mems=";
        let v2 = "pids.max=max memory.swap.max=max memory.max=max memory.low=0 cpu.weight=100 cpu.max=max 100000 \
                  cpuset.cpus= cpuset.mems=";
        assert_eq!(update(&all, &json!({}), V1), v1);
        assert_eq!(update(&all, &json!({}), V2), v2);
    }

    #[test]
    fn zero_is_not_set_and_minus_one_is_unlimited() {
        for (resources, expected) in [
            (json!({"memory": {"limit": 64, "swap": 64}}), "memory.swap.max=0 memory.max=64"),
            (json!({"memory": {"limit": 64, "swap": -1}}), "memory.swap.max=max memory.max=64"),
            (json!({"memory": {"limit": 64, "swap": 0}}), "memory.max=64"),
            (json!({"memory": {"limit": -1}}), "memory.swap.max=max memory.max=max"),
            (json!({"cpu": {"shares": 0, "quota": 0, "period": 0, "cpus": ""}}), ""),
            (json!({"cpu": {"quota": -1}}), "cpu.max=max 100000"),
            (json!({"cpu": {"period": 50_000}}), "cpu.max=max 50000"),
            (json!({"pids": {"limit": -1}}), "pids.max=max"),
        ] {
            assert_eq!(start(&resources, V2), expected, "{resources}");
        }
    }

    #[test]
    fn block_io_files_depend_on_version_and_scheduler() {
        let io = json!({"blockIO": {"weight": 300, "weightDevice": [{"major": 8, "minor": 0, "weight": 20}]}});
        assert_eq!(start(&io, V1), "blkio.weight=300 blkio.weight_device=8:0 20");
        assert_eq!(start(&io, Kernel { bfq: true, ..V1 }), "blkio.bfq.weight=300 blkio.bfq.weight_device=8:0 20");
        assert_eq!(start(&io, V2), "io.weight=2930");
        assert_eq!(start(&io, Kernel { bfq: true, ..V2 }), "io.bfq.weight=300 io.bfq.weight=8:0 20");

        let io = json!({"blockIO": {"throttleWriteIOPSDevice": [{"major": 8, "minor": 0, "rate": 40}]}});
        assert_eq!(start(&io, V1), "blkio.throttle.write_iops_device=8:0 40");
        assert_eq!(start(&io, V2), "io.max=8:0 wiops=40");
    }

    #[test]
    fn other_oci_resources_map_to_their_files() {
        let pages = json!({"hugepageLimits": [{"pageSize": "2MB", "limit": 0}]});
        assert_eq!(start(&pages, V1), "hugetlb.2MB.limit_in_bytes=0 hugetlb.2MB.rsvd.limit_in_bytes=0");
        assert_eq!(start(&pages, V2), "hugetlb.2MB.max=0 hugetlb.2MB.rsvd.max=0");

        let network = json!({"network": {"classID": 7, "priorities": [{"name": "lo", "priority": 2}]}});
        assert_eq!(start(&network, V1), "net_cls.classid=7 net_prio.ifpriomap=lo 2");
        assert_eq!(start(&network, V2), "");

        let other = json!({"rdma": {"mlx": {"hcaHandles": 3}}, "unified": {"io.max": "8:0 rbps=5\n8:1 rbps=6\n"}});
        assert_eq!(start(&other, V2), "rdma.max=mlx hca_handle=3 io.max=8:0 rbps=5 io.max=8:1 rbps=6");
    }

    #[test]
    fn shares_map_to_the_weights_of_runc() {
        assert_eq!([1, 2, 1024, 2048, 2049, 262_144, u64::MAX].map(cpu_weight), [1, 1, 100, 174, 174, 10_000, 10_000]);
    }
}
