//! The root file system of test containers.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Writes a root file system archive with static busybox and its applets to `dir`, and returns its path.
pub fn busybox(dir: &Path) -> PathBuf {
    let tar = dir.join("busybox.tar");
    let script = r#"
        set -e; root=$(mktemp -d); mkdir -p $root/bin $root/etc $root/tmp $root/root $root/var/data; chmod 1777 $root/tmp
        cp "$(command -v busybox)" $root/bin/busybox
        chroot $root /bin/busybox --install -s /bin
        printf 'root:x:0:0:root:/root:/bin/sh\nuser:x:1000:1000::/tmp:/bin/sh\n' > $root/etc/passwd
        printf 'root:x:0:\nuser:x:1000:\nextra:x:2000:user\n' > $root/etc/group
        echo from-the-image > $root/var/data/seed; chown 1000:1000 $root/var/data
        tar --numeric-owner -C $root -cf "$0" .; rm -rf $root"#;

    let status = Command::new("sh").args(["-c", script]).arg(&tar).status().unwrap();
    assert!(status.success());
    tar
}
