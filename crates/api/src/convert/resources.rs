//! Conversions for health checks, resources, restart policies and logging.

use model::HealthTest;

use super::encoding::{Encoding, Enum, List, Message, Nanos, Narrow, OmitDefault, Optional, OrDefault, messages};
use crate::types::healthcheck::Test;
use crate::{Error, types};

messages! {
    Resources as "resources" { limits: OrDefault, reservations: OrDefault }

    Limits as "limits" {
        nano_cpus,
        cpu_shares,
        cpuset,
        memory,
        memory_swap,
        pids,
        cpu_period,
        cpu_quota,
        cpu_rt_period,
        cpu_rt_runtime,
        cpuset_mems,
        memory_swappiness,
        oom_kill_disable,
        block_io: OmitDefault,
    }

    BlockIo as "block_io" {
        weight: Optional<Narrow>,
        weight_devices: List<Message>,
        read_bps: List<Message>,
        write_bps: List<Message>,
        read_iops: List<Message>,
        write_iops: List<Message>,
    }

    DeviceRate as "device_rate" { path, rate }

    Reservations as "reservations" { nano_cpus, memory, generic }

    RestartPolicy as "restart" {
        condition: Enum,
        max_attempts,
        delay: Optional<Nanos>,
        window: Optional<Nanos>,
        ends_unhealthy,
    }

    LogConfig as "log" { driver: Enum, options }

    Healthcheck as "healthcheck" {
        test: Optional<Check>,
        interval: Optional<Nanos>,
        timeout: Optional<Nanos>,
        retries,
        start_period: Optional<Nanos>,
        start_interval: Optional<Nanos>,
    }
}

/// The test of a health check.
struct Check;

impl Encoding<HealthTest, Test> for Check {
    fn encode(value: HealthTest) -> Test {
        match value {
            HealthTest::Disabled => Test::Disabled(true),
            HealthTest::Exec(values) => Test::Exec(types::StringList { values }),
            HealthTest::Shell(text) => Test::Shell(text),
        }
    }

    fn decode(_: &'static str, wire: Test) -> Result<HealthTest, Error> {
        match wire {
            Test::Disabled(true) => Ok(HealthTest::Disabled),
            Test::Disabled(false) => Err(Error::invalid("healthcheck.disabled", false)),
            Test::Exec(types::StringList { values }) => Ok(HealthTest::Exec(values)),
            Test::Shell(text) => Ok(HealthTest::Shell(text)),
        }
    }
}
