//! The input of the command `update`.

use oci_spec::runtime::LinuxResources;
use serde_json::{Value, json};

use crate::args::UpdateArgs;
use crate::error::{Error, Result};

/// Returns the limits to change. As in runc, device rules never change.
pub fn resources(args: &UpdateArgs) -> Result<LinuxResources> {
    let mut resources: LinuxResources = match &args.resources {
        Some(path) if path.as_os_str() == "-" => {
            serde_json::from_reader(std::io::stdin().lock()).map_err(Error::system("parse standard input"))?
        }
        Some(path) => crate::json::read(path)?,
        None => serde_json::from_value(from_flags(args)).map_err(Error::system("convert the limits"))?,
    };

    resources.set_devices(None);
    Ok(resources)
}

fn from_flags(args: &UpdateArgs) -> Value {
    json!({
        "blockIO": {"weight": args.blkio_weight},
        "cpu": {
            "period": args.cpu_period,
            "quota": args.cpu_quota,
            "burst": args.cpu_burst,
            "shares": args.cpu_share,
            "idle": args.cpu_idle,
            "realtimePeriod": args.cpu_rt_period,
            "realtimeRuntime": args.cpu_rt_runtime,
            "cpus": args.cpuset_cpus,
            "mems": args.cpuset_mems,
        },
        "memory": {"limit": args.memory, "reservation": args.memory_reservation, "swap": args.memory_swap},
        "pids": args.pids_limit.map(|limit| json!({"limit": limit})),
    })
}
