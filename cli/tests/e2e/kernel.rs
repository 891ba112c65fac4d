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

/// Runs `init.sh` from `dir` in User-Mode Linux. The guest's `vec0` interface is connected to the cluster's switch.
pub fn run_in_uml(dir: &Path, cluster: &Cluster) -> GuestOutput {
    std::fs::write(dir.join("disk"), b"DISK".repeat(1 << 18)).unwrap();
    for args in ["tuntap add uml mode tap vnet_hdr", "link set uml master switch up"] {
        assert!(cluster.outside_command("ip").args(args.split(' ')).status().unwrap().success(), "{args}");
    }

    let output = cluster
        .outside_command("timeout")
        .args(["-k", "5", "540", "linux.uml", "mem=1G", "root=/dev/root", "rootfstype=hostfs", "ro", "quiet"])
        .args(["con=null", "con0=null,fd:1", "security=apparmor", "apparmor=1", "vec0:transport=tap,gro=1,ifname=uml"])
        .arg(format!("ubd0={}", dir.join("disk").display()))
        .arg(format!("uml_dir={}", dir.display()))
        .arg(format!("init={}", dir.join("init.sh").display()))
        .env("TMPDIR", dir)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    GuestOutput::parse(&String::from_utf8_lossy(&output.stdout), &String::from_utf8_lossy(&output.stderr))
}

/// Runs `init.sh` from `dir` in a virtual machine with Debian's kernel and the given kernel arguments.
pub fn run_in_vm(dir: &Path, arguments: &str) -> GuestOutput {
    let kernel = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("kernel");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/scripts/kernel");
    assert!(Command::new(script).arg(&kernel).status().unwrap().success(), "failed to fetch Debian's kernel");
    std::os::unix::fs::symlink(&kernel, dir.join("kernel")).unwrap();

    // A host that is itself virtual may have `/dev/kvm` without hardware virtualization.
    let cpu = std::fs::read_to_string("/proc/cpuinfo").unwrap();
    let has_virtualization = cpu.contains(" vmx") || cpu.contains(" svm");
    if has_virtualization && std::fs::File::options().write(true).read(true).open("/dev/kvm").is_ok() {
        let (text, errors) = run_qemu(dir, &kernel, arguments, "kvm");
        if text.contains("== ") {
            return GuestOutput::parse(&text, &errors);
        }
        eprintln!("KVM does not work here, falling back to emulation: {errors}");
    }

    let (text, errors) = run_qemu(dir, &kernel, arguments, "tcg,thread=multi");
    GuestOutput::parse(&text, &errors)
}

/// Runs QEMU. Returns the guest's output, and the diagnostics of QEMU and the kernel.
fn run_qemu(dir: &Path, kernel: &Path, arguments: &str, accelerator: &str) -> (String, String) {
    let console = dir.join("console");
    let init = dir.join("init.sh");
    let output = Command::new("timeout")
        .args(["-k", "5", "900", "qemu-system-x86_64", "-M", "q35", "-cpu", "max", "-smp", "2", "-m", "1536"])
        .args(["-accel", accelerator, "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot"])
        .arg("-kernel")
        .arg(kernel.join("vmlinuz"))
        .arg("-initrd")
        .arg(kernel.join("initrd"))
        .arg("-append")
        .arg(format!("console=ttyS0 quiet loglevel=4 panic=-1 no_timer_check {arguments} orca_init={}", init.display()))
        .arg("-serial")
        .arg(format!("file:{}", console.display()))
        .args(["-device", "virtio-serial-pci", "-chardev", "stdio,id=out,signal=off"])
        .args(["-device", "virtconsole,chardev=out"])
        .args(["-fsdev", "local,id=host,path=/,security_model=none,readonly=on,multidevs=remap"])
        .args(["-device", "virtio-9p-pci,fsdev=host,mount_tag=host"])
        .stdin(Stdio::null())
        .output()
        .unwrap();

    let console_log = std::fs::read_to_string(&console).unwrap_or_default();
    let errors = format!("{}\n{console_log}", String::from_utf8_lossy(&output.stderr));
    (String::from_utf8_lossy(&output.stdout).into_owned(), errors)
}
