//! Conversions for probes.

use model::ProbeTest;

use super::encoding::{Nanos, Narrow, Required, messages};
use crate::types::probe_spec::Test;
use crate::{Error, types};

messages! {
    ProbeSpec as "probe" { test: Required, initial_delay: Nanos, interval: Nanos, timeout: Nanos, retries, successes }

    HttpProbe as "probe.http" { port: Narrow, path, is_https, host, headers }

    GrpcProbe as "probe.grpc" { port: Narrow, service }
}

impl From<ProbeTest> for Test {
    fn from(test: ProbeTest) -> Self {
        match test {
            ProbeTest::Http(http) => Self::Http(http.into()),
            ProbeTest::Tcp(port) => Self::Tcp(port.into()),
            ProbeTest::Grpc(grpc) => Self::Grpc(grpc.into()),
            ProbeTest::Command(values) => Self::Command(types::StringList { values }),
        }
    }
}

impl TryFrom<Test> for ProbeTest {
    type Error = Error;

    fn try_from(test: Test) -> Result<Self, Error> {
        Ok(match test {
            Test::Http(http) => Self::Http(http.try_into()?),
            Test::Tcp(port) => Self::Tcp(super::port("probe.tcp", port)?),
            Test::Grpc(grpc) => Self::Grpc(grpc.try_into()?),
            Test::Command(args) => Self::Command(args.values),
        })
    }
}
