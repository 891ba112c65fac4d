//! A synchronous netlink socket. The kernel executes requests during `send`, so responses are available immediately.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use libc::SOL_NETLINK;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, getsockopt, recv, sendto, setsockopt,
    socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};

use super::message::{Attributes, Batch, HEADER_LEN, NLM_F_DUMP, attributes, messages, read_text, read_u32};
use crate::Error;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLM_F_ACK_TLVS: u16 = 0x200;
const NLM_F_CAPPED: u16 = 0x100;
const NLMSGERR_ATTR_MSG: u16 = 1;
/// Maximum size in bytes of a datagram that the kernel sends for a dump.
const RECEIVE_LEN: usize = 64 * 1024;

thread_local! {
    /// Number of netlink bytes that this thread has sent and received.
    static EXCHANGED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Returns the number of netlink bytes that this thread has sent and received. Unlike elapsed time, this measure of
/// work does not depend on the machine's speed.
pub(crate) fn bytes_exchanged() -> u64 {
    EXCHANGED.get()
}

fn count(bytes: usize) {
    EXCHANGED.set(EXCHANGED.get() + bytes as u64);
}

/// A socket of one netlink protocol, in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(crate) struct Netlink {
    fd: OwnedFd,
}

/// A netlink request that the kernel rejected.
#[derive(Debug)]
pub(crate) struct NetlinkError {
    pub(crate) label: String,
    pub(crate) errno: i32,
    pub(crate) detail: String,
}

impl From<NetlinkError> for Error {
    fn from(error: NetlinkError) -> Self {
        Self::KernelRejected {
            what: error.label,
            source: io::Error::from_raw_os_error(error.errno),
            detail: error.detail,
        }
    }
}

fn failed(step: &'static str) -> impl Fn(nix::Error) -> Error {
    move |errno| Error::Socket { step, source: errno.into() }
}

impl Netlink {
    /// Opens a socket for interfaces, addresses and routes (`NETLINK_ROUTE`).
    pub(crate) fn route() -> Result<Self, Error> {
        Self::open(SockProtocol::NetlinkRoute)
    }

    /// Opens a socket for nf_tables and conntrack (`NETLINK_NETFILTER`).
    pub(crate) fn netfilter() -> Result<Self, Error> {
        Self::open(SockProtocol::NetlinkNetFilter)
    }

    /// Opens a socket that receives notifications about interfaces, addresses and routes. `groups` is a bit mask of
    /// multicast groups, as in netlink(7).
    pub(crate) fn subscribe(groups: u32) -> Result<Self, Error> {
        Self::open_with_groups(SockProtocol::NetlinkRoute, groups)
    }

    /// Opens a socket for socket diagnostics (`NETLINK_SOCK_DIAG`).
    pub(crate) fn sock_diag() -> Result<Self, Error> {
        Self::open(SockProtocol::NetlinkSockDiag)
    }
    /// Opens a generic netlink socket (`NETLINK_GENERIC`).
    pub(crate) fn generic() -> Result<Self, Error> {
        Self::open(SockProtocol::NetlinkGeneric)
    }

    fn open(protocol: SockProtocol) -> Result<Self, Error> {
        Self::open_with_groups(protocol, 0)
    }

    fn open_with_groups(protocol: SockProtocol, groups: u32) -> Result<Self, Error> {
        let fd = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)
            .map_err(failed("open a netlink socket"))?;
        bind(fd.as_raw_fd(), &NetlinkAddr::new(0, groups)).map_err(failed("bind a netlink socket"))?;
        setsockopt(&fd, sockopt::ReceiveTimeout, &TimeVal::seconds(5))
            .map_err(failed("set the timeout of a netlink socket"))?;

        // `NETLINK_CAP_ACK` (10) omits the request from error responses, and `NETLINK_EXT_ACK` (11) adds an
        // explanation. Both affect only error messages, so it does not matter if the kernel lacks them.
        for option in [10, 11] {
            let one: libc::c_int = 1;
            // SAFETY: `fd` is open, the pointer refers to a live `c_int`, and the length is its size.
            unsafe {
                libc::setsockopt(
                    fd.as_raw_fd(),
                    SOL_NETLINK,
                    option,
                    (&raw const one).cast(),
                    size_of::<libc::c_int>() as libc::socklen_t,
                );
            }
        }
        Ok(Self { fd })
    }

    /// Enlarges the socket buffers to hold a transaction of `bytes` bytes and its error responses.
    ///
    /// Returns how many bytes fit into one datagram. Only the host's root may exceed `net.core.wmem_max`.
    pub(crate) fn grow_buffers(&self, bytes: usize) -> Result<usize, Error> {
        /// The part of the buffer that `netlink_sendmsg` keeps free.
        const RESERVED: usize = 32;

        let size = bytes.saturating_mul(2).max(1 << 20);
        setsockopt(&self.fd, sockopt::SndBufForce, &size)
            .or_else(|_| setsockopt(&self.fd, sockopt::SndBuf, &size))
            .map_err(failed("enlarge the send buffer of a netlink socket"))?;
        setsockopt(&self.fd, sockopt::RcvBufForce, &size)
            .or_else(|_| setsockopt(&self.fd, sockopt::RcvBuf, &size))
            .map_err(failed("enlarge the receive buffer of a netlink socket"))?;

        let granted = getsockopt(&self.fd, sockopt::SndBuf).map_err(failed("read the size of a netlink buffer"))?;
        Ok(granted.saturating_sub(RESERVED))
    }

    pub(crate) fn send(&self, bytes: &[u8]) -> Result<(), Error> {
        count(bytes.len());
        sendto(self.fd.as_raw_fd(), bytes, &NetlinkAddr::new(0, 0), MsgFlags::empty())
            .map_err(failed("send a netlink request"))?;
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8], flags: MsgFlags) -> Result<usize, nix::Error> {
        recv(self.fd.as_raw_fd(), buffer, flags).inspect(|length| count(*length))
    }

    /// Sends a batch and returns the requests that the kernel rejected. Every message must have `NLM_F_ACK` set.
    pub(crate) fn transact(&self, batch: &Batch) -> Result<Vec<NetlinkError>, Error> {
        let mut errors = Vec::new();
        if batch.len() == 0 {
            return Ok(errors);
        }

        self.send(batch.as_bytes())?;
        let mut buffer = vec![0; RECEIVE_LEN];
        let mut acknowledged = 0;
        while acknowledged < batch.len() {
            let length = self.receive(&mut buffer, MsgFlags::empty()).map_err(failed("receive a netlink response"))?;
            for message in messages(&buffer[..length]).filter(|m| m.kind == NLMSG_ERROR) {
                acknowledged += 1;
                errors.extend(parse_error(message.payload, message.flags, &batch.label(message.sequence)));
            }
        }
        Ok(errors)
    }

    /// Sends a batch like [`transact`](Self::transact), and fails with the first error whose errno is not in
    /// `tolerated`.
    pub(crate) fn execute(&self, batch: &Batch, tolerated: &[i32]) -> Result<(), Error> {
        let errors = self.transact(batch)?;
        errors.into_iter().find(|r| !tolerated.contains(&r.errno)).map_or(Ok(()), |r| Err(r.into()))
    }

    /// Reads all pending responses without blocking and returns the first error, if any. A successful transaction
    /// produces no response unless it requested an acknowledgement.
    pub(crate) fn pending_error(&self, batch: &Batch) -> Result<Option<NetlinkError>, Error> {
        let mut buffer = vec![0; RECEIVE_LEN];
        let mut first = None;
        loop {
            match self.receive(&mut buffer, MsgFlags::MSG_DONTWAIT) {
                Ok(length) => {
                    for message in messages(&buffer[..length]).filter(|m| m.kind == NLMSG_ERROR) {
                        let found = parse_error(message.payload, message.flags, &batch.label(message.sequence));
                        first = first.or(found);
                    }
                }
                Err(nix::Error::EAGAIN) => return Ok(first),
                Err(errno) => return Err(failed("receive a netlink response")(errno)),
            }
        }
    }

    /// Calls `each` for every pending notification datagram, without blocking. Returns `false` if notifications were
    /// lost.
    pub(crate) fn drain_notifications(&self, mut each: impl FnMut(&[u8])) -> bool {
        let mut buffer = vec![0; RECEIVE_LEN];
        loop {
            match self.receive(&mut buffer, MsgFlags::MSG_DONTWAIT) {
                Ok(length) => each(buffer.get(..length).unwrap_or_default()),
                Err(errno) => return errno == nix::Error::EAGAIN,
            }
        }
    }

    /// Sends one query and calls `each` with the payload of every response. With `NLM_F_DUMP` the query returns all
    /// objects of a type, and otherwise a single object.
    pub(crate) fn query(
        &self,
        what: &'static str,
        kind: u16,
        flags: u16,
        header: &[u8],
        content: impl FnOnce(&mut Attributes),
        mut each: impl FnMut(&[u8]),
    ) -> Result<(), Error> {
        let mut batch = Batch::default();
        batch.message(format!("query {what}"), kind, flags, header, content);
        self.send(batch.as_bytes())?;
        let mut buffer = vec![0; RECEIVE_LEN];
        loop {
            let length = self.receive(&mut buffer, MsgFlags::empty()).map_err(failed("receive a netlink response"))?;
            if length < HEADER_LEN {
                return Err(Error::Malformed { what });
            }

            for message in messages(&buffer[..length]) {
                match message.kind {
                    NLMSG_DONE => return Ok(()),
                    NLMSG_ERROR => {
                        return parse_error(message.payload, message.flags, &batch.label(1))
                            .map_or(Ok(()), |r| Err(r.into()));
                    }
                    _ => each(message.payload),
                }
            }

            if flags & NLM_F_DUMP != NLM_F_DUMP {
                return Ok(());
            }
        }
    }
}

/// Decodes a `struct nlmsgerr`. Returns `None` for an acknowledgement.
fn parse_error(payload: &[u8], flags: u16, label: &str) -> Option<NetlinkError> {
    let errno = (read_u32(payload, 0)? as i32).wrapping_neg();
    if errno == 0 {
        return None;
    }

    // The errno is followed by the header of the rejected message, and by its payload unless the response is capped.
    let echoed = if flags & NLM_F_CAPPED != 0 { HEADER_LEN } else { read_u32(payload, 4)? as usize };
    let ext_ack = if flags & NLM_F_ACK_TLVS != 0 {
        payload.get(4 + echoed.next_multiple_of(4)..).unwrap_or_default()
    } else {
        &[]
    };

    let text = attributes(ext_ack).find(|(kind, _)| *kind == NLMSGERR_ATTR_MSG).map(|(_, v)| read_text(v));
    let detail = text.map(|text| format!(" ({text})")).unwrap_or_default();
    Some(NetlinkError { label: label.into(), errno, detail })
}
