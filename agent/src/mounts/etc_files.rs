//! Writes and updates a container's `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`.
//!
//! As in Docker, each start regenerates the files, and updates during a run preserve the container's own edits.

use std::fs;
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use model::{ContainerId, DnsConfig, NetworkMode};

use super::hosts_file;
use super::resolv_conf::{DnsMode, ResolvConf};
use crate::paths::Paths;
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// The largest file that is read back, in bytes. The container can write to all three.
const MAX_ETC_FILE_BYTES: u64 = 16 << 20;
/// The file in which systemd-resolved lists the servers behind its stub resolver.
const SYSTEMD_UPSTREAMS: &str = "/run/systemd/resolve/resolv.conf";

/// The network settings that go into a container's `/etc` files.
#[derive(Debug, Clone)]
pub struct EtcFileInput {
    pub hostname: String,
    /// The addresses that `host-gateway` stands for.
    pub gateways: Vec<IpAddr>,
    /// The container's DNS settings, including the daemon's defaults.
    pub dns: DnsConfig,
    /// Whether the container uses the embedded DNS server.
    pub has_embedded_dns: bool,
    /// The directory with the `/etc` files of the container whose network is shared, if any.
    pub shared_dir: Option<PathBuf>,
}

/// Returns the names and contents of the files for a new run, and records which kind of `resolv.conf` the run has.
///
/// # Errors
/// Fails if the container's directory is not writable.
pub(super) fn start_run(
    paths: &Paths,
    record: &ContainerRecord,
    input: &EtcFileInput,
) -> Result<[(&'static str, String); 3]> {
    let spec = &record.spec;
    let own = addresses(record);
    let mode = match record.network {
        NetworkMode::Host => DnsMode::Host,
        _ if input.has_embedded_dns => DnsMode::Embedded,
        _ => DnsMode::Direct { has_ipv6: own.iter().any(IpAddr::is_ipv6) },
    };

    let hosts = match mode {
        DnsMode::Host if spec.extra_hosts.is_empty() => read_host_file("/etc/hosts"),
        _ => {
            hosts_file::generate(spec, &input.hostname, &own, &input.gateways, Path::new("/proc/sys/net/ipv6").exists())
        }
    };

    let resolv_conf = resolv_conf(&input.dns, mode);
    let original = paths.direct_resolv_conf(record.id);
    match mode {
        DnsMode::Direct { .. } => write_etc_file(&original, &resolv_conf)?,
        DnsMode::Host | DnsMode::Embedded => remove_if_present(&original)?,
    }
    Ok([("hosts", hosts), ("hostname", format!("{}\n", input.hostname)), ("resolv.conf", resolv_conf)])
}

fn addresses(record: &ContainerRecord) -> Vec<IpAddr> {
    record.attachments.iter().flat_map(|attachment| attachment.addresses.iter().copied()).collect()
}

/// Reads a configuration file of the host. A missing file is the same as an empty one.
pub fn read_host_file(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// Returns whether a container with the settings `dns` gets an `ndots` option from them or from the host.
pub fn has_ndots(dns: &DnsConfig) -> bool {
    ResolvConf::parse(&read_host_file("/etc/resolv.conf")).has_ndots(dns)
}

fn resolv_conf(dns: &DnsConfig, mode: DnsMode) -> String {
    let mut host = ResolvConf::parse(&read_host_file("/etc/resolv.conf"));
    if matches!(mode, DnsMode::Direct { .. }) && host.is_systemd_stub() {
        host = ResolvConf::parse(&read_host_file(SYSTEMD_UPSTREAMS));
    }
    host.generate(dns, mode)
}

/// Updates a running container's `hosts` from the networks in `before` to those in `after`.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub fn update_hosts(paths: &Paths, hostname: &str, before: &ContainerRecord, after: &ContainerRecord) -> Result<()> {
    let path = paths.files(after.id).join("hosts");
    let text = hosts_file::update(&read_etc_file(&path)?, &after.spec, hostname, &addresses(before), &addresses(after));
    write_etc_file(&path, &text)
}

/// Sets the addresses of the link `alias` in a running container's `hosts`.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub fn update_link(paths: &Paths, id: ContainerId, alias: &str, addresses: &[IpAddr]) -> Result<()> {
    let path = paths.files(id).join("hosts");
    let before = read_etc_file(&path)?;
    let after = hosts_file::update_link(&before, alias, addresses);
    if after == before { Ok(()) } else { write_etc_file(&path, &after) }
}

/// Points a running container's `resolv.conf` to the embedded DNS server, unless it already points there or the
/// container has edited it.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn switch_to_embedded_dns(paths: &Paths, record: &ContainerRecord, dns: &DnsConfig) -> Result<()> {
    let path = paths.files(record.id).join("resolv.conf");
    let original = paths.direct_resolv_conf(record.id);
    let Ok(generated) = fs::read_to_string(&original) else { return Ok(()) };
    if read_etc_file(&path).is_ok_and(|current| current == generated) {
        write_etc_file(&path, &resolv_conf(dns, DnsMode::Embedded))?;
    }
    remove_if_present(&original)
}

fn remove_if_present(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path)(error)),
        _ => Ok(()),
    }
}

/// Reads a container's hostname from the `hostname` file in `dir`.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn hostname(dir: &Path) -> Result<String> {
    Ok(read_etc_file(&dir.join("hostname"))?.trim().to_owned())
}

/// Returns open options with `O_NONBLOCK`. Without the flag, a container that holds a file lease on its `/etc` files
/// could block open(2) for 45 seconds (fcntl(2), "Leases").
fn nonblocking_options() -> fs::OpenOptions {
    let mut options = fs::OpenOptions::new();
    options.custom_flags(libc::O_NONBLOCK);
    options
}

fn write_etc_file(path: &Path, text: &str) -> Result<()> {
    let file = nonblocking_options().write(true).create(true).truncate(true).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(Error::io("write", path))
}

fn read_etc_file(path: &Path) -> Result<String> {
    let read = || {
        let mut text = String::new();
        if nonblocking_options().read(true).open(path)?.take(MAX_ETC_FILE_BYTES + 1).read_to_string(&mut text)? as u64
            > MAX_ETC_FILE_BYTES
        {
            return Err(io::Error::other(format!("the container has made it larger than {MAX_ETC_FILE_BYTES} bytes")));
        }
        Ok(text)
    };
    read().map_err(Error::io("read", path))
}
