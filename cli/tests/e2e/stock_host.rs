//! A short test of what most servers have and the test machine may lack: Debian's kernel, udev and a firewall.

use crate::kernel;

/// Runs `vm/stock_host.sh` on the kernel of a Debian suite, whose version must start with `version`.
pub fn check_on(suite: &str, version: &str) {
    let scripts = [("start.sh", include_str!("vm/start.sh")), ("init.sh", include_str!("vm/stock_host.sh"))];
    let dir = kernel::guest_files("vm", &scripts);
    let guest = kernel::run_in_small_vm(dir.path(), suite);

    assert!(guest.section("kernel").starts_with(version), "{guest}");
    assert_eq!(guest.lines("udev"), ["3"], "udev replaces random MAC addresses: {guest}");

    assert_eq!(guest.lines("open-port"), ["from-the-image"], "{guest}");
    assert_eq!(guest.lines("closed-port"), ["code 7"], "the firewall refuses the connection: {guest}");

    guest.assert_contains("chmod", &["reached"]);
    assert_eq!(guest.lines("next-start"), ["started"], "{guest}");
}

#[test]
fn ports_answer_and_containers_start_on_debian_12_with_udev_and_a_firewall() {
    check_on("bookworm", "6.1.");
}
