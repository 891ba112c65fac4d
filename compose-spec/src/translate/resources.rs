//! Translates resource limits and reservations, which can be set on the service or under `deploy.resources`.

use std::collections::BTreeMap;

use model::{BlockIo, DeviceRate, DeviceRequest, Limits, Reservations, Resources, Ulimit};

use super::deploy::STACK_ONLY;
use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::node::{Map, Node};

const NANO: f64 = 1e9;

/// Returns the service's limits and reservations, and its reserved devices. If a value is set both on the service and
/// under `deploy.resources`, validation has already checked that the two are equal.
pub fn translate_resources(
    fields: &Fields,
    is_stack: bool,
    diagnostics: &mut Diagnostics,
) -> (Resources, Vec<DeviceRequest>) {
    let mut limits = Limits {
        nano_cpus: nano_cpus(fields, "cpus", diagnostics).filter(|cpus| *cpus > 0),
        cpu_shares: unsigned(fields, "cpu_shares", diagnostics),
        cpuset: fields.text("cpuset"),
        memory: fields.bytes("mem_limit"),
        memory_swap: fields.text("memswap_limit").and_then(|text| text.parse().ok()),
        pids: fields.integer("pids_limit"),
        cpu_period: unsigned(fields, "cpu_period", diagnostics),
        cpu_quota: fields.integer("cpu_quota").filter(|quota| *quota != 0),
        cpu_rt_period: unsigned(fields, "cpu_rt_period", diagnostics),
        cpu_rt_runtime: fields.integer("cpu_rt_runtime").filter(|runtime| *runtime != 0),
        cpuset_mems: None,
        memory_swappiness: fields.bytes("mem_swappiness"),
        oom_kill_disable: fields.flag("oom_kill_disable"),
        block_io: block_io(fields, diagnostics),
    };

    let mut reservations =
        Reservations { memory: fields.bytes("mem_reservation").unwrap_or(0), ..Reservations::default() };
    let mut requests = Vec::new();
    let deploy = fields.nested("deploy").and_then(|deploy| deploy.nested("resources"));
    if let Some(resources) = deploy {
        if let Some(section) = resources.nested("limits") {
            limits.nano_cpus = nano_cpus(&section, "cpus", diagnostics).filter(|cpus| *cpus > 0).or(limits.nano_cpus);
            limits.memory = section.bytes("memory").or(limits.memory);
            limits.pids = section.integer("pids").or(limits.pids);
            section.finish(diagnostics);
        }

        if let Some(section) = resources.nested("reservations") {
            reservations.memory = section.bytes("memory").unwrap_or(reservations.memory);
            requests = device_requests(&section, "devices", diagnostics);
            if is_stack {
                reservations.nano_cpus = nano_cpus(&section, "cpus", diagnostics).unwrap_or(0);
                reservations.generic = generic_resources(&section, diagnostics);
            } else {
                section.ignore(&["cpus", "generic_resources"], STACK_ONLY, diagnostics);
            }
            section.finish(diagnostics);
        }
        resources.finish(diagnostics);
    }

    if limits.memory.is_some_and(|limit| reservations.memory > limit) {
        let key = if fields.take("mem_reservation").is_some() { "mem_reservation" } else { "deploy" };
        fields.invalid(key, "the memory reservation is larger than the limit", diagnostics);
    }
    (Resources { limits, reservations }, requests)
}

/// Returns the reserved count of each kind of generic resource.
fn generic_resources(section: &Fields, diagnostics: &mut Diagnostics) -> BTreeMap<String, u64> {
    let mut generic = BTreeMap::new();
    for (index, node) in section.list("generic_resources").iter().enumerate() {
        let resource = Fields::new(node, format!("{}[{index}]", section.path("generic_resources")));
        match resource.nested("discrete_resource_spec") {
            Some(spec) => {
                let count = spec.integer("value").and_then(|value| u64::try_from(value).ok());
                match (spec.text("kind").filter(|kind| !kind.is_empty()), count) {
                    (Some(kind), Some(count)) => drop(generic.insert(kind, count)),
                    (None, _) => spec.invalid("kind", "a resource kind is required", diagnostics),
                    (_, None) => spec.invalid("value", "expected a number", diagnostics),
                }
                spec.finish(diagnostics);
            }
            None => resource.invalid("discrete_resource_spec", "kind and value are required", diagnostics),
        }
        resource.finish(diagnostics);
    }
    generic
}

/// Translates requests for devices that the node selects, such as GPUs.
pub fn device_requests(fields: &Fields, key: &'static str, diagnostics: &mut Diagnostics) -> Vec<DeviceRequest> {
    let mut requests = Vec::new();
    for (index, node) in fields.list(key).iter().enumerate() {
        let request = Fields::new(node, format!("{}[{index}]", fields.path(key)));
        requests.push(DeviceRequest {
            driver: request.text("driver").unwrap_or_default(),
            count: request.integer("count").unwrap_or(0),
            device_ids: request.texts("device_ids"),
            capabilities: request.texts("capabilities"),
            options: request.strings("options"),
        });
        request.finish(diagnostics);
    }
    requests
}

fn nano_cpus(fields: &Fields, key: &'static str, diagnostics: &mut Diagnostics) -> Option<u64> {
    let cpus = fields.take(key).and_then(Node::as_float)?;
    if !(0.0..=1_000_000.0).contains(&cpus) {
        fields.invalid(key, "expected a number of CPUs from 0 to 1000000", diagnostics);
        return None;
    }
    Some((cpus * NANO).round() as u64)
}

/// Reads a non-negative integer. Returns `None` for 0, which means unset.
fn unsigned(fields: &Fields, key: &'static str, diagnostics: &mut Diagnostics) -> Option<u64> {
    let number = fields.integer(key)?;
    match u64::try_from(number) {
        Ok(number) => Some(number).filter(|number| *number > 0),
        Err(_) => {
            fields.invalid(key, "must not be negative", diagnostics);
            None
        }
    }
}

fn block_io(fields: &Fields, diagnostics: &mut Diagnostics) -> BlockIo {
    let Some(section) = fields.nested("blkio_config") else { return BlockIo::default() };
    let block_io = BlockIo {
        weight: section.integer("weight").filter(|weight| *weight != 0).and_then(|weight| u16::try_from(weight).ok()),
        weight_devices: rates(&section, "weight_device", "weight", diagnostics),
        read_bps: rates(&section, "device_read_bps", "rate", diagnostics),
        write_bps: rates(&section, "device_write_bps", "rate", diagnostics),
        read_iops: rates(&section, "device_read_iops", "rate", diagnostics),
        write_iops: rates(&section, "device_write_iops", "rate", diagnostics),
    };
    if section.integer("weight").is_some_and(|weight| weight != 0 && !(10..=1000).contains(&weight)) {
        section.invalid("weight", "must be from 10 to 1000", diagnostics);
    }

    section.finish(diagnostics);
    block_io
}

fn rates(section: &Fields, key: &'static str, number: &'static str, diagnostics: &mut Diagnostics) -> Vec<DeviceRate> {
    let mut rates = Vec::new();
    for (index, node) in section.list(key).iter().enumerate() {
        let device = Fields::new(node, format!("{}[{index}]", section.path(key)));
        let path = device.text("path").unwrap_or_default();
        // In the canonical form, rates are sizes and therefore strings, while weights are integers.
        let rate = device.bytes(number).or_else(|| device.integer(number).and_then(|rate| u64::try_from(rate).ok()));
        if rate.is_none() {
            device.invalid(number, "expected a number", diagnostics);
        }
        device.finish(diagnostics);
        rates.push(DeviceRate { path, rate: rate.unwrap_or_default() });
    }
    rates
}

/// Translates the `ulimits` of a service or a build.
pub fn ulimits(fields: &Fields) -> BTreeMap<String, Ulimit> {
    let map = fields.take("ulimits").and_then(Node::as_map);
    let limit = |node: &Node| {
        let both = node.as_int();
        let part = |key: &str| both.or_else(|| node.get(key).and_then(Node::as_int)).unwrap_or(0);
        Ulimit { soft: part("soft"), hard: part("hard") }
    };
    map.into_iter().flat_map(Map::iter).map(|(name, node)| (name.to_lowercase(), limit(node))).collect()
}
