//! Conversions for health checks, resources, restart policies and logging.

use std::time::Duration;

use super::encoding::{Encoding, Enum, List, Message, Nanos, Narrow, OmitDefault, Optional, OrDefault, messages};
use super::nanos;
use crate::api::{Error, types};
use crate::model;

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
}

impl From<model::Healthcheck> for types::Healthcheck {
    fn from(check: model::Healthcheck) -> Self {
        use types::healthcheck::Test;
        let model::Healthcheck { test, interval, timeout, retries, start_period, start_interval } = check;
        let test = test.map(|test| match test {
            model::HealthTest::Disabled => Test::Disabled(true),
            model::HealthTest::Exec(args) => Test::Exec(types::StringList { values: args }),
            model::HealthTest::Shell(text) => Test::Shell(text),
        });

        Self {
            test,
            interval: interval.map(nanos),
            timeout: timeout.map(nanos),
            retries,
            start_period: start_period.map(nanos),
            start_interval: start_interval.map(nanos),
        }
    }
}

impl TryFrom<types::Healthcheck> for model::Healthcheck {
    type Error = Error;

    fn try_from(check: types::Healthcheck) -> Result<Self, Error> {
        use types::healthcheck::Test;
        let types::Healthcheck { test, interval, timeout, retries, start_period, start_interval } = check;
        let test = match test {
            None => None,
            Some(Test::Disabled(true)) => Some(model::HealthTest::Disabled),
            Some(Test::Disabled(false)) => return Err(Error::invalid("healthcheck.disabled", false)),
            Some(Test::Exec(types::StringList { values })) => Some(model::HealthTest::Exec(values)),
            Some(Test::Shell(text)) => Some(model::HealthTest::Shell(text)),
        };

        Ok(Self {
            test,
            interval: interval.map(Duration::from_nanos),
            timeout: timeout.map(Duration::from_nanos),
            retries,
            start_period: start_period.map(Duration::from_nanos),
            start_interval: start_interval.map(Duration::from_nanos),
        })
    }
}
