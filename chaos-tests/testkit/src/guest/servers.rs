//! Three blank servers with sshd, and a laptop that can log in to them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;

use super::Guest;
use crate::cluster::Switch;
use crate::command::stdout_of;

const AUTHORIZE: &str = "for home in /root /home/alice; do install -D -m 644 key.pub $home/.ssh/authorized_keys; done";

/// The guests that `ssh` knows as `one`, `two` and `three`, with the users `root` and `alice`.
pub struct Servers {
    pub guests: [Guest; 3],
    home: TempDir,
}

impl Servers {
    /// Boots the guests from the `sshd` archive of `tools/scripts/rootfs`.
    pub fn boot(rootfs: &Path) -> Self {
        let switch = Arc::new(Switch::start());
        switch.add_address("10.77.0.200/24");

        let home = tempfile::tempdir().unwrap();
        let script = include_str!("laptop.sh");
        stdout_of(Command::new("sh").args(["-ec", script]).arg(switch.network()).current_dir(home.path()));

        let guests = [1, 2, 3].map(|number| Guest::boot_on(&switch, number, rootfs));
        for guest in &guests {
            guest.upload(&home.path().join("key.pub"));
            guest.run(AUTHORIZE);
        }
        Self { guests, home }
    }

    /// Returns the laptop's home directory.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Returns the program that runs its arguments on the laptop.
    pub fn laptop(&self) -> PathBuf {
        self.home().join("laptop")
    }
}
