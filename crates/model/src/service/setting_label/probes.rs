//! The labels `io.orca.probe.KIND`.

use super::{LabelError, PROBE, contradiction};
use crate::{ProbeKind, ProbeSpec, ProbeTest, Probes};

/// Adds the probe of one label to `probes`.
pub(super) fn set(probes: &mut Probes, kind: &str, value: &str) -> Result<(), String> {
    let kind: ProbeKind = kind.parse()?;
    let probe = ProbeSpec::parse(kind, value)?;
    if matches!(&probe.test, ProbeTest::Http(http) if !http.headers.is_empty()) {
        return Err(format!("every viewer can read a label, so set headers with --probe-{kind} or x-orca-probes"));
    }

    probes.insert(kind, probe);
    Ok(())
}

/// Checks that `actual` has the probes of the labels.
pub(super) fn check(labelled: &Probes, actual: &Probes) -> Result<(), LabelError> {
    match labelled.iter().find(|(kind, probe)| actual.get(*kind) != Some(*probe)) {
        Some((kind, _)) => Err(contradiction(&format!("{PROBE}.{kind}"), &format!("the {kind} probe"))),
        None => Ok(()),
    }
}
