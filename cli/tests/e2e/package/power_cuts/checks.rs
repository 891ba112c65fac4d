//! Compares a guest with what it has acknowledged.

use std::collections::BTreeMap;

use testkit::{Guest, Switch, Wait};

use super::workload::{Action, Kind, Workload, script};
use crate::package::guest::page;

/// Checks the images, volumes, containers and services, and returns the output of `list_objects`.
pub fn check_workloads(switch: &Switch, guest: &Guest, workloads: &[&Workload]) -> String {
    let listing = guest.run(&script("list_objects"));
    let mut complete = Vec::new();
    for workload in workloads.iter().filter(|workload| workload.kind.port().is_none()) {
        check_names(workload, &listing);
        let numbers = workload.listed(&listing).into_iter().filter(|number| !may_be_partial(workload, *number));
        complete.extend(numbers.map(|number| (workload.kind, number)));
    }
    check_contents(guest, &complete);

    for workload in workloads {
        check_release(switch, guest, workload);
    }
    listing
}

fn check_names(workload: &Workload, listing: &str) {
    let listed = workload.listed(listing);
    let in_flight = workload.pending.map(|(_, number)| number);
    for &number in listed.symmetric_difference(&workload.objects) {
        let problem = if listed.contains(&number) { "is back after its removal" } else { "is lost" };
        assert_eq!(in_flight, Some(number), "{} {problem}", workload.kind.object(number));
    }
}

/// Returns whether Orca resumes the operation in flight on an object, which is then only checked after the repetition.
fn may_be_partial(workload: &Workload, number: u64) -> bool {
    match workload.kind {
        Kind::Populate => workload.pending == Some((Action::Create, number)),
        Kind::Container => workload.pending == Some((Action::Remove, number)),
        _ => false,
    }
}

fn check_contents(guest: &Guest, objects: &[(Kind, u64)]) {
    let mut expected = BTreeMap::new();
    for &(kind, number) in objects {
        let name = kind.object(number);
        if let Some(checksum) = kind.checksum(number) {
            expected.insert(name, checksum);
        } else {
            assert_eq!(guest.run(&format!("orca start -a {name}")).trim(), name, "{name} has the wrong output");
        }
    }

    let names: Vec<&str> = expected.keys().map(String::as_str).collect();
    let found = guest.run(&script(&format!("checksums {}", names.join(" "))));
    for (name, checksum) in &expected {
        assert!(found.contains(&format!("{name} {}", checksum.hex())), "{name} does not have {checksum}:\n{found}");
    }
}

/// Waits until a deployment serves the acknowledged release or the one in flight, with its own secret and config.
fn check_release(switch: &Switch, guest: &Guest, workload: &Workload) {
    let Some(port) = workload.kind.port() else { return };
    let numbers = workload.objects.iter().copied().chain(workload.pending.map(|(_, number)| number));
    let releases: Vec<String> = numbers.map(|number| workload.kind.object(number)).collect();

    let mut served = String::new();
    let is_serving = Wait::every_millis(50).for_secs(120).poll(|| {
        served = page(switch, guest, port);
        releases.iter().any(|release| served == format!("{release} {release} {release}"))
    });
    assert!(is_serving, "expected one of {releases:?}, but the page is {served:?}\n{}", guest.run("orca ps -a"));
}
