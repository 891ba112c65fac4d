//! Translates `x-orca-probes`, which applies in stacks and under `up`.

use std::collections::BTreeMap;

use model::{HealthTest, PROBES_ATTRIBUTE, ProbeKind, ProbeSpec, ProbeTest, Probes};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::node::{Map, Node};

const TESTS: [&str; 4] = ["http", "tcp", "grpc", "command"];

/// Reads the probes of a service whose health check has `health_test`.
pub fn translate(service: &Fields, health_test: Option<&HealthTest>, diagnostics: &mut Diagnostics) -> Probes {
    let Some(all) = service.mapping(PROBES_ATTRIBUTE, "{readiness: {http: {port: 80}}}", diagnostics) else {
        return Probes::new();
    };

    all.reject_unknown(&ProbeKind::ALL.map(ProbeKind::name), diagnostics);
    let probes: Probes =
        ProbeKind::ALL.into_iter().filter_map(|kind| Some((kind, probe(&all, kind, diagnostics)?))).collect();

    if !probes.is_empty() && health_test.is_some_and(|test| *test != HealthTest::Disabled) {
        service.no_effect("healthcheck", "x-orca-probes replaces it", diagnostics);
    }
    probes
}

fn probe(all: &Fields, kind: ProbeKind, diagnostics: &mut Diagnostics) -> Option<ProbeSpec> {
    let fields = all.mapping(kind.name(), "{http: {port: 80}}", diagnostics)?;
    fields.reject_unknown(&[TESTS.as_slice(), ProbeSpec::KEYS.as_slice()].concat(), diagnostics);

    let given = Vec::from_iter(TESTS.into_iter().filter(|name| fields.take(name).is_some()));
    let mut probe = match given[..] {
        ["command"] => ProbeSpec::new(command(&fields, diagnostics)?),
        [name] => ProbeSpec::new(network_test(&fields, name, name, diagnostics)?),
        _ => {
            all.invalid(kind.name(), "set exactly one of http, tcp, grpc and command", diagnostics);
            return None;
        }
    };

    fields.read_each(&ProbeSpec::KEYS, |key, value| probe.set(key, value), diagnostics);
    if let Err(reason) = probe.validate(kind) {
        all.invalid(kind.name(), reason, diagnostics);
        return None;
    }
    Some(probe)
}

fn command(probe: &Fields, diagnostics: &mut Diagnostics) -> Option<ProbeTest> {
    let node = probe.take("command")?;
    let test = match node.as_list() {
        Some(args) => args.iter().map(Node::scalar_text).collect::<Option<Vec<_>>>().map(ProbeTest::Command),
        None => node.scalar_text().as_deref().map(ProbeTest::shell),
    };

    let has_prefix = matches!(&test, Some(ProbeTest::Command(args)) if HealthTest::from_words(args).is_some());
    if test.is_none() || has_prefix {
        probe.invalid("command", "expected a shell command, or a list of arguments without CMD", diagnostics);
    }
    test
}

/// Reads the mapping under `key` as a test by `protocol`.
pub fn network_test(
    parent: &Fields,
    key: &'static str,
    protocol: &str,
    diagnostics: &mut Diagnostics,
) -> Option<ProbeTest> {
    let fields = parent.mapping(key, "{port: 80}", diagnostics)?;
    let mut test = ProbeTest::network(protocol)?;
    let mut known = test.keys().to_vec();
    fields.read_each(&known, |key, value| test.set(key, value), diagnostics);

    if let ProbeTest::Http(http) = &mut test {
        known.push("headers");
        match fields.take("headers").map(|node| node.as_map().and_then(scalars)) {
            Some(Some(headers)) => http.headers = headers,
            Some(None) => fields.invalid("headers", "expected a mapping of names to values", diagnostics),
            None => {}
        }
    }
    fields.reject_unknown(&known, diagnostics);
    Some(test)
}

fn scalars(map: &Map) -> Option<BTreeMap<String, String>> {
    map.iter().map(|(name, value)| Some((name.clone(), value.scalar_text()?))).collect()
}
