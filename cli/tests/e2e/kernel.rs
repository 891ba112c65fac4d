//! Helpers for running tests on other kernels: User-Mode Linux, and Debian's kernel in a virtual machine.
//!
//! Each guest runs a script as PID 1 with the host's file system mounted read-only. The script prints its results in
//! sections.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use testkit::{Cluster, busybox};

use crate::support::orca_binary;

/// AppArmor profile that allows everything except reading `/etc/passwd`.
const APPARMOR_PROFILE: &str = "profile orca-test flags=(attach_disconnected,mediate_deleted) {
  file, capability, network, signal,
  deny /etc/passwd r,
}
";

/// With fixed addresses, QEMU translates a program once instead of at every start.
const SMALL_ARGUMENTS: &str = "norandmaps mitigations=off init_on_alloc=0 cryptomgr.notests";
/// Westmere has no AVX, which is slow to emulate.
const SMALL_MACHINE: [&str; 4] = ["-smp", "1", "-cpu", "Westmere"];

/// The output of a guest script, by section name.
pub struct GuestOutput(BTreeMap<String, String>);

impl GuestOutput {
    /// Splits `text` into its sections. `errors` is shown if the script did not finish.
    pub fn parse(text: &str, errors: &str) -> Self {
        let text = text.replace('\r', "");
        assert!(text.contains("== done"), "the guest script did not finish:\n{text}\n{errors}");
        let sections = text.split("== ").skip(1).filter_map(|section| section.split_once('\n'));
        Self(sections.map(|(name, text)| (name.to_owned(), text.to_owned())).collect())
    }

    /// Returns the text of a section.
    pub fn section(&self, name: &str) -> &str {
        self.0.get(name).unwrap_or_else(|| panic!("no section {name}: {self}"))
    }

    /// Returns the lines of a section.
    pub fn lines(&self, name: &str) -> Vec<&str> {
        self.section(name).lines().collect()
    }

    /// Asserts that the section contains each of `texts`.
    pub fn assert_contains(&self, name: &str, texts: &[&str]) {
        for text in texts {
            assert!(self.section(name).contains(text), "{name} lacks {text:?}: {self}");
        }
    }
}

impl std::fmt::Display for GuestOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:#?}", self.0)
    }
}

/// Creates a directory with the scripts and everything they need: the binary, an image, an AppArmor profile and a mount
/// point.
pub fn guest_files(name: &str, scripts: &[(&str, &str)]) -> TempDir {
    let prefix = format!("orca-t{}-{name}-", std::process::id());
    let dir = tempfile::Builder::new().prefix(&prefix).tempdir().unwrap();
    busybox(dir.path());
    std::fs::create_dir(dir.path().join("vm")).unwrap();

    // Strip the binary, because its debug sections would not fit in the guest's memory alongside containers.
    let strip = Command::new("strip").arg("-o").arg(dir.path().join("orca")).arg(orca_binary()).status();
    assert!(strip.unwrap().success());
    for (name, text) in scripts {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
    }

    std::fs::write(dir.path().join("profile"), APPARMOR_PROFILE).unwrap();
    dir
}

/// Runs `init.sh` from `dir` in User-Mode Linux. Debian's build lacks nftables, so containers need the host's network,
/// and a swarm node gets no tasks once it has reported that.
pub fn run_in_uml(dir: &Path) -> GuestOutput {
    std::fs::write(dir.join("disk"), b"DISK".repeat(1 << 18)).unwrap();

    let output = Command::new("timeout")
        .args(["-k", "5", "540", "linux.uml", "mem=1G", "root=/dev/root", "rootfstype=hostfs", "ro", "quiet"])
        .args(["con=null", "con0=null,fd:1", "security=apparmor", "apparmor=1"])
        .arg(format!("ubd0={}", dir.join("disk").display()))
        .arg(format!("uml_dir={}", dir.display()))
        .arg(format!("init={}", dir.join("init.sh").display()))
        .env("TMPDIR", dir)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    GuestOutput::parse(&String::from_utf8_lossy(&output.stdout), &String::from_utf8_lossy(&output.stderr))
}

/// Runs `init.sh` from `dir` in a virtual machine with Debian 12's kernel and the given kernel arguments.
pub fn run_in_vm(dir: &Path, arguments: &str) -> GuestOutput {
    boot(Command::new("timeout"), dir, "bookworm", arguments, &[])
}

/// Runs `init.sh` from `dir` on the kernel of a Debian suite, in the virtual machine that is cheapest to emulate.
pub fn run_in_small_vm(dir: &Path, suite: &str) -> GuestOutput {
    boot(Command::new("timeout"), dir, suite, SMALL_ARGUMENTS, &SMALL_MACHINE)
}

/// Like [`run_in_small_vm`] on Debian 12. The guest's `eth0` is connected to the cluster's switch.
pub fn run_in_vm_beside(dir: &Path, cluster: &Cluster) -> GuestOutput {
    for args in ["tuntap add guest mode tap", "link set guest master switch up"] {
        assert!(cluster.outside_command("ip").args(args.split(' ')).status().unwrap().success(), "{args}");
    }

    let network = ["-nic", "tap,ifname=guest,script=no,downscript=no,model=virtio-net-pci"];
    boot(cluster.outside_command("timeout"), dir, "bookworm", SMALL_ARGUMENTS, &[&SMALL_MACHINE[..], &network].concat())
}

fn boot(mut timeout: Command, dir: &Path, suite: &str, arguments: &str, qemu_options: &[&str]) -> GuestOutput {
    let kernel = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("kernel-{suite}"));
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/scripts");
    let fetch = Command::new(scripts.join("kernel")).arg(&kernel).arg(suite).status();
    assert!(fetch.unwrap().success(), "failed to fetch Debian's kernel");
    std::os::unix::fs::symlink(&kernel, dir.join("kernel")).unwrap();

    let output = timeout
        .args(["-k", "5", "900"])
        .args([scripts.join("vm"), kernel, dir.join("init.sh")])
        .arg(arguments)
        .args(qemu_options)
        .output()
        .unwrap();
    GuestOutput::parse(&String::from_utf8_lossy(&output.stdout), &String::from_utf8_lossy(&output.stderr))
}
