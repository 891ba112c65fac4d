//! TUN and TAP devices for the mesh (`linux/if_tun.h`).

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;

use crate::Error;

const DEVICE: &str = "/dev/net/tun";
const TUNSETIFF: libc::Ioctl = 0x4004_54ca;
const TUNGETIFF: libc::Ioctl = 0x8004_54d2u32 as libc::Ioctl;
const TUNSETPERSIST: libc::Ioctl = 0x4004_54cb;
const TUNSETOFFLOAD: libc::Ioctl = 0x4004_54d0;
const IFF_TUN: libc::c_short = 0x0001;
const IFF_TAP: libc::c_short = 0x0002;
const IFF_MULTI_QUEUE: libc::c_short = 0x0100;
const IFF_NO_PI: libc::c_short = 0x1000;
const IFF_VNET_HDR: libc::c_short = 0x4000;
/// Offload flags for checksums, and for TCP segmentation over IPv4 and IPv6 with ECN.
const TCP_OFFLOADS: libc::c_ulong = 1 | 2 | 4 | 8;
/// Offload flags for UDP segmentation over IPv4 and IPv6, available since Linux 6.2.
const UDP_OFFLOADS: libc::c_ulong = 0x20 | 0x40;

/// The type of a TUN/TAP device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A TUN device, which carries IP packets.
    Tun,
    /// A TAP device, which carries Ethernet frames.
    Tap,
}

/// One queue of a multi-queue TUN or TAP device.
#[derive(Debug)]
pub struct Queue {
    file: File,
    /// Whether the kernel accepts coalesced UDP packets.
    pub coalesces_udp: bool,
}

fn failed(step: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Mesh { step, source }
}

fn ioctl(file: &File, request: libc::Ioctl, argument: libc::c_ulong) -> io::Result<()> {
    // SAFETY: the requests passed to this function take an integer argument, and the descriptor is open.
    match unsafe { libc::ioctl(file.as_raw_fd(), request, argument) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Opens a queue of the named device, and creates the device if it does not exist.
fn open(name: &str, kind: Kind) -> Result<File, Error> {
    let file = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(DEVICE);
    let file = file.map_err(failed("open /dev/net/tun for"))?;
    // SAFETY: `ifreq` is plain data, for which all zeros are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    if name.len() >= request.ifr_name.len() {
        return Err(Error::InterfaceName { name: name.into() });
    }

    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }

    let kind = if kind == Kind::Tun { IFF_TUN } else { IFF_TAP };
    request.ifr_ifru.ifru_flags = kind | IFF_NO_PI | IFF_VNET_HDR | IFF_MULTI_QUEUE;
    // SAFETY: TUNSETIFF takes a `struct ifreq`, which lives until the call returns.
    if unsafe { libc::ioctl(file.as_raw_fd(), TUNSETIFF, &raw mut request) } == -1 {
        return Err(failed("attach to the TUN/TAP device of")(io::Error::last_os_error()));
    }
    Ok(file)
}

/// Creates a persistent device, which remains when no process has it open. Succeeds if the device already exists.
pub fn create(name: &str, kind: Kind) -> Result<(), Error> {
    ioctl(&open(name, kind)?, TUNSETPERSIST, 1).map_err(failed("persist the TUN/TAP device of"))
}

impl Queue {
    /// Opens `count` queues of the named device.
    pub fn attach(name: &str, kind: Kind, count: usize) -> Result<Vec<Self>, Error> {
        (0..count).map(|_| Self::from_file(open(name, kind)?)).collect()
    }

    /// Wraps a queue descriptor received from the previous netd.
    pub fn adopt(descriptor: OwnedFd) -> Result<Self, Error> {
        Self::from_file(File::from(descriptor))
    }

    fn from_file(file: File) -> Result<Self, Error> {
        let coalesces_udp = ioctl(&file, TUNSETOFFLOAD, TCP_OFFLOADS | UDP_OFFLOADS).is_ok();
        if !coalesces_udp {
            ioctl(&file, TUNSETOFFLOAD, TCP_OFFLOADS).map_err(failed("enable offloads on the TUN/TAP device of"))?;
        }
        Ok(Self { file, coalesces_udp })
    }

    /// Returns whether the device still exists. Deleting a device does not always wake a thread that is polling it.
    pub fn is_attached(&self) -> bool {
        // SAFETY: `ifreq` is plain data, for which all zeros are valid.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        // SAFETY: TUNGETIFF fills in a `struct ifreq`, which lives until the call returns.
        unsafe { libc::ioctl(self.file.as_raw_fd(), TUNGETIFF, &raw mut request) != -1 }
    }

    /// Reads one packet with its virtio header and returns the length, or `None` if no packet is available.
    pub fn read(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        match rustix::io::read(&self.file, buffer) {
            Ok(length) => Ok(Some(length)),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes one packet with its virtio header.
    pub fn write(&self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        rustix::io::writev(&self.file, parts)?;
        Ok(())
    }
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}
