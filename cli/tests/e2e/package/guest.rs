//! Guests that have the Debian package and the busybox image.

use std::path::Path;
use std::process::Command;

use testkit::{Guest, busybox, stdout_of};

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
