//! Deletes interfaces without waiting for the kernel to free them.
//!
//! `RTM_DELLINK` removes an interface immediately, but then blocks for about 25 ms in `rcu_barrier`, however many
//! interfaces it has deleted. They are therefore deleted as one group, and another thread does the waiting.

use std::hash::{BuildHasher, RandomState};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use super::message::Batch;
use super::rtnetlink;
use super::socket::Netlink;
use crate::Error;

/// Maximum number of interfaces per request. The kernel holds a host-wide lock while it removes them, and the
/// acknowledgements must fit into the socket's buffer.
const GROUP_SIZE: usize = 64;
/// Interval between checks whether the interfaces are gone.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Deletes the interfaces among `names` that exist. On return, their names, addresses and routes are free.
///
/// # Errors
/// Fails if the kernel rejects a request. Some of the interfaces may then remain.
pub fn remove_devices(names: &[&str]) -> Result<(), Error> {
    names.chunks(GROUP_SIZE).try_for_each(remove_as_group)
}

fn remove_as_group(names: &[&str]) -> Result<(), Error> {
    let socket = Netlink::route()?;
    let group = random_group();
    let mut join = Batch::default();
    names.iter().for_each(|name| rtnetlink::set_group(&mut join, name, group));
    socket.execute(&join, &[libc::ENODEV])?;

    let (sender, result) = mpsc::channel();
    // The thread inherits this thread's network namespace. If it cannot be started, the channel closes.
    let _ = std::thread::Builder::new().name("remove-links".into()).spawn(move || drop(sender.send(remove(group))));
    loop {
        match result.recv_timeout(POLL_INTERVAL) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Disconnected) => return remove(group),
            Err(RecvTimeoutError::Timeout) => {}
        }
        // Unlike a query, a change always waits for the lock that a removal in progress holds.
        if socket.transact(&join)?.iter().filter(|error| error.errno == libc::ENODEV).count() == names.len() {
            return Ok(());
        }
    }
}

fn remove(group: u32) -> Result<(), Error> {
    let mut batch = Batch::default();
    rtnetlink::remove_group(&mut batch, group);
    Netlink::route()?.execute(&batch, &[libc::ENODEV])
}

/// Returns a group number far above those that administrators assign. A fixed number would be unsafe, because a killed
/// daemon can leave an interface in the group, and the next daemon may adopt that interface.
fn random_group() -> u32 {
    0x4000_0000 | (RandomState::new().hash_one(0) as u32 >> 2)
}
