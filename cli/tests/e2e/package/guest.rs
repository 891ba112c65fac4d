//! Guests that have the Debian package and the busybox image.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use testkit::{Guest, Switch, busybox, stdout_of};

use crate::support::{cached_rootfs, orca_binary};

/// Skips the demo image, which takes seconds to create from a test build. The package is deleted before the only sync,
/// so that it need not reach the disk.
const INSTALL: &str = r#"
    mkdir /etc/orca
    echo '{"no-demo-image": true}' >/etc/orca/daemon.json
    dpkg --force-unsafe-io --install *.deb
    rm *.deb
    orca import busybox.tar busybox
    sync --file-system /
"#;

/// Boots a guest on its own network, and installs Orca.
pub(super) fn guest_with_orca() -> Guest {
    install(Guest::boot(&cached_rootfs("systemd")))
}

fn install(guest: Guest) -> Guest {
    let dir = tempfile::tempdir().unwrap();
    let mut dist = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/packaging/dist"));
    dist.arg(orca_binary()).arg(dir.path()).env("DIST_COMPRESSION", "0").env("DIST_TARBALL", "no");
    let checksums = stdout_of(&mut dist);
    let package = checksums.split_whitespace().find(|word| word.ends_with(".deb")).unwrap();

    guest.upload(&dir.path().join(package));
    guest.upload(&busybox(dir.path()));
    drop(dir);

    guest.run(INSTALL);
    guest
}

/// The address at which guests reach the test's own servers.
pub(super) const OUTSIDE: &str = "10.77.0.200";

/// Boots guests on one switch, which has the address [`OUTSIDE`], and installs Orca on each.
pub(super) fn guests_with_orca<const COUNT: usize>() -> (Arc<Switch>, [Guest; COUNT]) {
    let switch = Arc::new(Switch::start());
    switch.add_address(&format!("{OUTSIDE}/24"));

    let rootfs = cached_rootfs("systemd");
    let guests = std::array::from_fn(|index| install(Guest::boot_on(&switch, index + 1, &rootfs)));
    (switch, guests)
}

/// Fetches the page at a guest's `port` from outside. Returns an empty string if the request fails.
pub(super) fn page(switch: &Switch, guest: &Guest, port: u16) -> String {
    let mut curl = switch.command("curl");
    curl.args(["-fs", "--noproxy", "*", "--connect-timeout", "0.3", "--max-time", "5"]);
    let output = curl.arg(format!("http://{}:{port}/", guest.address())).output().unwrap();
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
