//! Tests for kernel features that most hosts have but the test machine may lack.
//!
//! `orca` runs in virtual machines with Debian's kernel (`tools/scripts/kernel`). The machines are emulated if KVM is
//! unavailable.

use crate::{kernel, stock_host};

const START: (&str, &str) = ("start.sh", include_str!("vm/start.sh"));

#[test]
fn apparmor_network_drivers_and_nfs_work_on_debian_kernel() {
    let dir = kernel::guest_files("vm", &[START, ("init.sh", include_str!("vm/apparmor.sh"))]);
    let guest = kernel::run_in_vm(dir.path(), "security=apparmor apparmor=1");
    let assert_lines = |name: &str, lines: &[&str]| assert_eq!(guest.lines(name), lines, "{name}: {guest}");
    let profile = "docker-default (enforce)";

    guest.assert_contains(
        "default-profile",
        &["name=apparmor", "profile docker-default", "no-mount", "no-ptrace", "no-write"],
    );
    guest.assert_contains("default-profile", &["/bin/busybox", "own-are-free"]);
    assert_eq!(guest.section("default-profile").matches(profile).count(), 3, "{guest}");
    assert_lines("socket-families", &["opened", "Permission denied", "Permission denied"]);
    assert_lines("unloaded", &[profile]);
    assert_lines("unconfined", &["unconfined", "mounted", "unconfined"]);
    guest.assert_contains(
        "named",
        &["orca-test (enforce)", "can't open '/etc/passwd'", "invalid apparmor profile \"absent\"", "code 125"],
    );
    assert_lines("cpuset", &["1"]);

    let passwd = "root:x:0:0";
    guest.assert_contains("macvlan", &[passwd]);
    guest.assert_contains("ipvlan", &["ipvlan  mode l2", "ipvlan  mode l3"]);
    assert_eq!(guest.section("ipvlan").matches(passwd).count(), 2, "{guest}");
    // ipvlan containers have the parent interface's MAC address, and report it.
    let after = |prefix: &str| {
        guest.lines("ipvlan").into_iter().filter_map(|line| line.strip_prefix(prefix)).collect::<Vec<_>>()
    };
    assert_eq!(after("parent "), after("link/ether "), "{guest}");
    assert_eq!(after("mac "), [".", "."], "{guest}");
    assert_lines("vlan", &["vlan protocol 802.1Q id 50", "tagged", "Device \"lan0.50\" does not exist.", "gone"]);
    guest.assert_contains("ports", &[passwd]);

    let nfs = ["four", "three", "from the server", "written", "written", "read-only", "nowhere.invalid", "code 125"];
    guest.assert_contains("nfs", &nfs);
    assert_eq!(guest.lines("nfs").last(), Some(&"0"), "nothing stays mounted: {guest}");
}

#[test]
fn selinux_labels_and_hybrid_cgroups_work() {
    let scripts = [START, ("init.sh", include_str!("vm/selinux.sh")), ("policy.cil", include_str!("vm/policy.cil"))];
    let dir = kernel::guest_files("vm", &scripts);
    let guest = kernel::run_in_vm(dir.path(), "security=selinux selinux=1");
    let assert_lines = |name: &str, lines: &[&str]| assert_eq!(guest.lines(name), lines, "{name}: {guest}");
    let label = |role: &str, level: &str| format!("system_u:{role}:{level}");
    let process = label("system_r:container_t", "s0:c1,c2");
    let own = label("object_r:container_file_t", "s0:c1,c2");
    let shared = label("object_r:container_file_t", "s0");
    let host = label("object_r:host_t", "s0");

    guest.assert_contains("enforcing", &["enforcing 1", "name=selinux"]);
    assert_lines("process", &[&format!("{process} {own}"), &process]);
    let inside = [&process, "shared", "private", "closed-to-it", "volume-is-open", "root-is-open", "hosts-are-open"];
    let inside: Vec<&str> = inside.into_iter().chain([&*shared, &*own, &*host, &*shared]).collect();
    let quiet =
        |name: &str| guest.lines(name).into_iter().filter(|line| !line.contains("can't open")).collect::<Vec<_>>();
    assert_eq!(quiet("files"), inside, "{guest}");
    assert_eq!(quiet("others"), ["shared", "x", "closed-to-it", "hosts-are-open"], "{guest}");
    assert_lines("plain", &["system_u:system_r:kernel_t:s0", "system_u:system_r:kernel_t:s0"]);
    guest.assert_contains("refused", &["absent_t", "label=odd:x", "/etc", "AppArmor is not active"]);
    assert_eq!(guest.section("refused").matches("code 125").count(), 3, "{guest}");

    let memory = (64 << 20).to_string();
    let limits = [&*memory, "512", "33", "1", "kmsg-denied", "nothing-more"];
    assert_eq!(quiet("limits"), limits, "{guest}");
}

#[test]
fn kernel_and_userspace_wireguard_interoperate() {
    let dir = kernel::guest_files("vm", &[START, ("init.sh", include_str!("vm/mesh.sh"))]);
    let guest = kernel::run_in_vm(dir.path(), "");
    assert_eq!(guest.lines("devices"), ["1", "1"], "{guest}");
    let passwd = "root:x:0:0:root:/root:/bin/sh";
    assert_eq!(guest.lines("containers"), [passwd; 2], "{guest}");
    let repaired = ["back", "back", "was removed from the node", "was changed in the node", passwd, passwd];
    assert_eq!(guest.lines("mended"), repaired, "{guest}");
    assert_eq!(guest.lines("published"), [passwd; 32], "the port works whichever task it is routed to: {guest}");
    assert_eq!(guest.lines("routed"), ["2"], "{guest}");
    assert_eq!(guest.lines("sctp"), ["heard"; 3], "{guest}");
    assert_eq!(guest.lines("full"), ["True"; 4], "{guest}");
}

#[test]
fn ports_answer_and_containers_start_on_the_oldest_supported_kernel() {
    stock_host::check_on("bullseye", "5.10.");
}

#[test]
fn containers_and_releases_survive_clock_changes() {
    let dir = kernel::guest_files("clock", &[START, ("init.sh", include_str!("vm/clock.sh"))]);
    // Start a manager whose clock stays correct. It is the peer of the guest, whose clock the test changes.
    let cluster = crate::cluster::start(1);
    let first = cluster.host(1);
    first.ok(&["swarm", "init", "--advertise-addr", "10.77.0.1", "--cert-expiry", "36h"]);
    std::fs::write(dir.path().join("token"), first.ok(&["swarm", "join-token", "-q", "manager"])).unwrap();
    crate::cluster::with_busybox(&cluster);
    first.ok(&["node", "update", "--label-add", "before=yes", "host1"]);
    let create = "service create -q --name steady --mode global --network none --no-resolve-image --update-monitor 0s \
                  --stop-grace-period 0s busybox sleep 7777";
    first.ok(&create.split_whitespace().collect::<Vec<_>>());
    let process = || first.run(&["pgrep", "-xf", "sleep 7777"]);
    let steady = process();

    let guest = kernel::run_in_vm_beside(dir.path(), &cluster);
    check_clock_change(&guest);
    assert_eq!(process(), steady, "a leader whose clock is ahead has restarted a container: {guest}");
}

/// Checks the results of setting the clock one day ahead and then back. The changes must not affect running containers,
/// operations in progress or later operations.
fn check_clock_change(guest: &kernel::GuestOutput) {
    let assert_lines = |name: &str, lines: &[&str]| assert_eq!(guest.lines(name), lines, "{name}: {guest}");
    // With the clock ahead: a job succeeds, and a release that fails during monitoring is rolled back.
    assert_lines("clock-ahead", &["code 0", "code 123"]);

    // With the clock set back: a job fails, and a release succeeds.
    assert_lines("clock-back", &["code 7", "code 0"]);
    // One container has started once, and the other as often as its restart policy allows.
    let same = guest.lines("clock-same");
    assert_eq!((&same[..4], same.last()), (&["begun"; 4][..], Some(&"tick")), "{guest}");
    assert!(same.len() == 6, "{guest}");
    assert!(same[4].starts_with("Up "), "{guest}");
    assert!(same[4].ends_with("(healthy)"), "{guest}");

    let apart = guest.lines("clock-apart").join(", ");
    let (apart, renewals) = apart.rsplit_once(", ").unwrap();
    assert_eq!(apart, "This node joined a swarm as a manager., code 0, Ready/, Ready/Leader", "{guest}");
    assert!(renewals.parse::<u32>().unwrap() < 6, "certificates are renewed too often: {guest}");

    // The writes accepted by both leaders are present, and each node still runs its original task.
    let labels = r#"{"before":"yes","follows":"yes","leads":"yes"}"#;
    assert_lines("clock-kept", &[labels, "Running", "Running", "same-process"]);
}
