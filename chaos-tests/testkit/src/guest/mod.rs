//! A host that boots systemd from its own ext4 disk, in namespaces of the running kernel.

pub(crate) mod servers;

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use tempfile::TempDir;

use crate::cluster::Switch;
use crate::command::stdout_of;
use crate::wait::Wait;

const WAIT: Wait = Wait::every_millis(100).for_secs(240);
/// For conditions that are cheap to check.
const QUICK_WAIT: Wait = Wait::every_millis(20).for_secs(240);
const EXT4_IOC_SHUTDOWN: libc::Ioctl = 0x8004_587d;
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;

/// Writes the archive `$0` to a new disk, with the hostname `$1` and without login prompts or maintenance jobs.
const FORMAT: &str = r#"
    mkdir root files
    tar --numeric-owner -C files -xf "$0"
    echo "$1" >files/etc/hostname
    for unit in getty.target timers.target e2scrub_reap.service modprobe@.service; do
        ln -s /dev/null files/etc/systemd/system/$unit
    done
    mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 -d files disk 4G
    rm -rf files
"#;

/// Enters the guest's cgroups, and runs the script `$0` in new namespaces.
const POWER_ON: &str = r#"
    while read -r _ cgroup controllers; do
        mkdir -p "$cgroup"
        [ "$controllers" != cpuset ] || cp "$cgroup/../cpuset.cpus" "$cgroup/../cpuset.mems" "$cgroup"
        echo $$ >"$cgroup/cgroup.procs"
    done <cgroups
    exec unshare --cgroup --ipc --mount --net --pid --uts --fork --kill-child sh -c "$0"
"#;

/// Runs the script `$1` in the cgroups and namespaces of the guest's systemd, whose PID is `$0`. From outside them, the
/// paths in `/proc/PID/cgroup` would not match the guest's `/sys/fs/cgroup`.
const ENTER: &str = r#"
    while read -r _ cgroup _; do
        [ ! -d "$cgroup/init.scope" ] || cgroup=$cgroup/init.scope
        echo $$ >"$cgroup/cgroup.procs"
    done <cgroups
    exec nsenter --target="$0" --cgroup --ipc --mount --net --pid --uts sh -ec "cd; $1"
"#;

/// Removes the guest's cgroups. Fails until the kernel has released them and the disk.
const RELEASE: &str = r#"
    while read -r _ cgroup _; do
        [ ! -d "$cgroup" ] || find "$cgroup" -type d -delete
    done <cgroups
    [ -z "$(losetup --associated disk)" ]
"#;

/// A host with systemd as PID 1, which can shut down or lose its power, and boot again.
pub struct Guest {
    dir: TempDir,
    switch: Arc<Switch>,
    number: usize,
    /// The parent of systemd, while the guest has power.
    unshare: Option<Child>,
}

impl Guest {
    /// Creates a disk from `rootfs`, the archive of a distribution with systemd, and boots it.
    pub fn boot(rootfs: &Path) -> Self {
        Self::boot_on(&Arc::new(Switch::start()), 1, rootfs)
    }

    /// Boots a guest like [`boot`](Self::boot), as host `number` of a shared switch.
    pub fn boot_on(switch: &Arc<Switch>, number: usize, rootfs: &Path) -> Self {
        let dir = tempfile::Builder::new().prefix("orca-guest-").tempdir().unwrap();
        let name = dir.path().file_name().unwrap().to_str().unwrap();
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        fs::write(dir.path().join("cgroups"), cgroup_table(&own, name)).unwrap();

        let mut guest = Self { dir, switch: switch.clone(), number, unshare: None };
        stdout_of(guest.host_shell(FORMAT).arg(rootfs).arg(format!("guest{number}")));
        guest.power_on();
        guest
    }

    /// Returns the guest's IP address on its switch.
    pub fn address(&self) -> String {
        Switch::host_address(self.number)
    }

    /// Boots the guest, and waits until systemd has started its units.
    pub fn power_on(&mut self) {
        assert!(self.unshare.is_none(), "the guest already has power");
        let mut unshare = self.host_shell(POWER_ON).arg(include_str!("boot.sh")).stdin(Stdio::piped()).spawn().unwrap();
        let input = unshare.stdin.take();
        self.unshare = Some(unshare);

        self.wait_for_boot("the namespaces exist", |guest| guest.init().is_some());
        self.switch.connect(self.number, self.init().unwrap());
        drop(input);

        // A script that entered earlier would be in the root cgroup, and keep systemd from enabling v2 controllers.
        self.wait_for_boot("systemd runs", |guest| {
            guest.systemd().is_some() && guest.root().join("run/systemd/private").exists()
        });
        self.wait_for("systemctl is-system-running | grep -Ex 'running|degraded'");
    }

    fn wait_for_boot(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        QUICK_WAIT.until(what, || {
            assert!(!self.has_exited(), "the guest failed to boot");
            done(self)
        });
    }

    /// Shuts the guest down like `systemctl poweroff`, and waits until it is off.
    pub fn shut_down(&mut self) {
        stdout_of(&mut self.host_shell(&format!("kill -{} {}", libc::SIGRTMIN() + 4, self.systemd().unwrap())));
        WAIT.until("the guest has shut down", || self.has_exited());
        assert!(self.halt(), "the guest's disk or cgroups are still in use");
    }

    /// Cuts the power. The guest loses everything that it has not written to its disk.
    ///
    /// The disk fails just before the processes die, so do not trust a response that arrives during this call.
    pub fn cut_power(&mut self) {
        let root = File::open(self.root()).unwrap();
        assert_ne!(root.metadata().unwrap().dev(), fs::metadata("/").unwrap().dev(), "this is the host's disk");

        let flags = EXT4_GOING_FLAGS_NOLOGFLUSH;
        // SAFETY: the descriptor is open, and the request only reads the `u32` behind the pointer.
        let result = unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &raw const flags) };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());

        drop(root);
        assert!(self.halt(), "the guest's disk or cgroups are still in use");
    }

    /// Copies `file` into the directory in which scripts run.
    pub fn upload(&self, file: &Path) {
        fs::copy(file, self.root().join("root").join(file.file_name().unwrap())).unwrap();
    }

    /// Runs a shell script in the guest, and returns its standard output. Panics if a command fails.
    pub fn run(&self, script: &str) -> String {
        stdout_of(&mut self.shell(script))
    }

    /// Repeats a shell script in the guest until it succeeds. Panics on timeout.
    #[track_caller]
    pub fn wait_for(&self, script: &str) {
        WAIT.until(&format!("`{script}` succeeds"), || self.shell(script).output().unwrap().status.success());
    }

    /// Returns a command that runs a shell script in the guest. The script ends at the first command that fails.
    pub fn shell(&self, script: &str) -> Command {
        let mut command = self.host_shell(ENTER);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", "/root");
        command.arg(self.systemd().expect("the guest is off").to_string()).arg(script);
        command
    }

    fn host_shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    /// Returns the host PID of the guest's PID 1.
    fn init(&self) -> Option<u32> {
        let parent = self.unshare.as_ref()?.id();
        // Until it runs `unshare`, the process has other children.
        fs::read_link(format!("/proc/{parent}/exe")).ok().filter(|program| program.ends_with("unshare"))?;
        fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?.trim().parse().ok()
    }

    /// Returns the host PID of the guest's PID 1 once that is systemd. Until then, its root may still be the host's.
    fn systemd(&self) -> Option<u32> {
        let pid = self.init()?;
        fs::read_link(format!("/proc/{pid}/exe")).ok()?.ends_with("systemd").then_some(pid)
    }

    fn root(&self) -> PathBuf {
        format!("/proc/{}/root", self.systemd().expect("the guest is off")).into()
    }

    fn has_exited(&mut self) -> bool {
        self.unshare.as_mut().is_none_or(|unshare| unshare.try_wait().unwrap().is_some())
    }

    /// Kills the guest's processes, and returns whether its disk and cgroups were released.
    fn halt(&mut self) -> bool {
        // systemd is killed with its parent, and every other process with systemd.
        if let Some(mut unshare) = self.unshare.take() {
            let _ = unshare.kill();
            let _ = unshare.wait();
        }
        QUICK_WAIT.poll(|| self.host_shell(RELEASE).output().is_ok_and(|output| output.status.success()))
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        if std::thread::panicking() && self.systemd().is_some() {
            let _ = self.shell("journalctl --no-pager --lines 200").status();
        }
        self.halt();
    }
}

/// Lists the mount point, the guest's cgroup and the controllers of each hierarchy in `own`, this process's cgroups.
fn cgroup_table(own: &str, name: &str) -> String {
    let unified = if own.lines().count() > 1 { "unified" } else { "" };
    let mut table = String::new();
    for (controllers, path) in own.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        let (hierarchy, parent) = match controllers {
            // On cgroup v2, only the root can both have processes and pass controllers on.
            "" => (unified, ""),
            _ => (controllers.trim_start_matches("name="), path),
        };

        let mount = format!("/sys/fs/cgroup/{hierarchy}");
        if Path::new(&mount).exists() {
            table += &format!("{mount} {mount}{parent}/{name} {controllers}\n");
        }
    }
    table
}
