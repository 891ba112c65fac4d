//! The protocol between a standby node and its source. Neither trusts the other.
//!
//! 1. Standby node: the names of the volumes.
//! 2. Source: any number of [`Reply::Capturing`], and then another reply.
//! 3. For each offered volume in order: whether the standby node wants it, and if so one pass.
//! 4. Source: an empty message, which confirms that the capture has stayed intact.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use volume::exact::{self, Connection, Fingerprint, Receiver, Writers};
use volume::{StandbyFiles, StandbyState, StandbyVolume};

use super::is_disk_full;
use crate::{Error, Result};

const PEER: &str = "the message of the other node";

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    /// Shows that the source has not stalled.
    Capturing,
    /// The standby node may ask again after this time. If the source waited instead, the copy would look too old.
    NotDue(Duration),
    Captured(Offer),
}

/// Describes a capture.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Offer {
    pub pause: Duration,
    /// What the capture lacks.
    pub omissions: Option<String>,
    pub volumes: BTreeMap<String, OfferedVolume>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct OfferedVolume {
    pub labels: BTreeMap<String, String>,
    pub fingerprint: Option<Fingerprint>,
}

pub(super) fn send(connection: &mut Connection<impl Read + Write>, message: &impl Serialize) -> Result<()> {
    Ok(connection.send_message(&serde_json::to_vec(message).map_err(Error::io("write", "a message"))?)?)
}

pub(super) fn receive<T: DeserializeOwned>(connection: &mut Connection<impl Read + Write>) -> Result<T> {
    serde_json::from_slice(&connection.receive_message()?).map_err(Error::io("read", PEER))
}

/// Offers a capture, and sends the `directories` that the standby node wants. The standby node commits them only if
/// `check` passes.
pub(super) fn send_capture(
    connection: &mut Connection<impl Read + Write>,
    offer: Offer,
    directories: &BTreeMap<String, PathBuf>,
    check: impl FnOnce() -> Result<()>,
) -> Result<()> {
    send(connection, &Reply::Captured(offer))?;
    for directory in directories.values() {
        let is_wanted: bool = receive(connection)?;
        if is_wanted {
            exact::send(connection, directory, |_| true, Writers::Stopped)?;
        }
    }

    check()?;
    Ok(connection.send_message(&[])?)
}

/// The outcome of a standby node's request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pulled {
    NotDue(Duration),
    /// The copy was replaced. The text says what it lacks, if anything.
    Committed(Option<String>),
}

/// What a standby node remembers about its trees, to save work. Without it, a transfer compares every byte.
#[derive(Default)]
pub(super) struct Cache {
    /// By volume, and by whether the tree is the second.
    receivers: BTreeMap<(String, bool), Receiver>,
    /// The source's fingerprint of each complete tree.
    fingerprints: BTreeMap<String, Fingerprint>,
    /// The fingerprint that each tree had on this node after its last pass. It has the keys of `receivers`.
    received: BTreeMap<(String, bool), Option<Fingerprint>>,
}

/// One transfer on the standby node.
pub(super) struct Pull<'a> {
    pub files: StandbyFiles<'a>,
    pub cache: &'a mut Cache,
    /// The volumes, sorted.
    pub names: Vec<String>,
    pub has_room: fn(&Path) -> bool,
}

impl Pull<'_> {
    /// Requests a capture and makes it the complete copy. `annotate` adds the time and the size of the transfer.
    pub(super) fn run(
        mut self,
        connection: Connection<impl Read + Write>,
        annotate: impl FnOnce(&mut StandbyState),
    ) -> Result<Pulled> {
        self.cache.receivers.retain(|(name, _), _| self.names.contains(name));
        self.cache.received.retain(|(name, _), _| self.names.contains(name));
        self.files.remove_spares(|name| self.names.iter().all(|wanted| wanted != name))?;

        let (offer, mut next) = match self.download(connection) {
            Ok(Download::NotDue(wait)) => return Ok(Pulled::NotDue(wait)),
            Ok(Download::Complete(offer, next)) => (offer, next),
            Err(error) if is_disk_full(&error) => return self.drop_spares().and(Err(error)),
            Err(error) => return Err(error),
        };

        // After a failed flush, the page cache may show data that the disk lacks.
        if let Err(error) = self.flush(&next) {
            return self.drop_spares().and(Err(error));
        }

        let omitted = next.volumes.iter().find_map(|(name, it)| Some(format!("{name}: {}", it.omissions.as_ref()?)));
        annotate(&mut next);
        // A commit that fails may still have taken effect.
        self.cache.fingerprints.clear();
        self.files.commit(next)?;

        let fingerprints = offer.volumes.into_iter().filter_map(|(name, volume)| Some((name, volume.fingerprint?)));
        self.cache.fingerprints.extend(fingerprints);
        Ok(Pulled::Committed(offer.omissions.or(omitted)))
    }

    fn download(&mut self, mut connection: Connection<impl Read + Write>) -> Result<Download> {
        send(&mut connection, &self.names)?;
        let offer = loop {
            match receive::<Reply>(&mut connection)? {
                Reply::Capturing => {}
                Reply::NotDue(wait) => return Ok(Download::NotDue(wait)),
                Reply::Captured(offer) => break offer,
            }
        };
        if !offer.volumes.keys().eq(&self.names) {
            return Err(Error::Damaged { path: PEER.into(), reason: "it offers other volumes".into() });
        }

        let mut next = StandbyState { pause: offer.pause, ..StandbyState::default() };
        for (name, offered) in &offer.volumes {
            let unchanged = self.unchanged(name, offered);
            send(&mut connection, &unchanged.is_none())?;
            let volume = match unchanged {
                Some(volume) => volume,
                None => self.receive_spare(&mut connection, name)?,
            };
            next.volumes.insert(name.clone(), StandbyVolume { labels: offered.labels.clone(), ..volume });
        }

        connection.receive_message()?;
        Ok(Download::Complete(offer, next))
    }

    /// Returns the complete tree of a volume if it was copied from the offered one, and has not changed since.
    fn unchanged(&self, name: &str, offered: &OfferedVolume) -> Option<StandbyVolume> {
        let is_same =
            *self.cache.fingerprints.get(name)? == offered.fingerprint? && self.files.complete(name).is_some();
        let volume = self.files.state().volumes.get(name).filter(|_| is_same)?;

        let received = self.cache.received.get(&(name.to_owned(), volume.is_second)).copied().flatten()?;
        (exact::fingerprint_of_copy(&self.files.data(name, volume.is_second))? == received).then(|| volume.clone())
    }

    /// Updates the spare tree of a volume. It is one transfer behind, and takes those blocks from the complete tree.
    fn receive_spare(&mut self, connection: &mut Connection<impl Read + Write>, name: &str) -> Result<StandbyVolume> {
        let is_second = self.files.create_spare(name)?;
        let fresh = Receiver::new(self.files.data(name, is_second))
            .with_basis(self.files.data(name, !is_second))
            .with_room_check(self.has_room);

        let receiver = self.cache.receivers.entry((name.to_owned(), is_second)).or_insert(fresh);
        receiver.receive(connection)?;

        let received = exact::fingerprint_of_copy(&self.files.data(name, is_second));
        self.cache.received.insert((name.to_owned(), is_second), received);
        Ok(StandbyVolume {
            is_second,
            omissions: receiver.omissions().warning(),
            listing: exact::listing_digest(&self.files.data(name, is_second)),
            ..StandbyVolume::default()
        })
    }

    fn flush(&mut self, next: &StandbyState) -> Result<()> {
        for (name, volume) in &next.volumes {
            if let Some(receiver) = self.cache.receivers.get_mut(&(name.clone(), volume.is_second)) {
                receiver.flush()?;
            }
        }
        Ok(())
    }

    fn drop_spares(&mut self) -> Result<()> {
        self.cache.receivers.clear();
        Ok(self.files.remove_spares(|_| true)?)
    }
}

enum Download {
    NotDue(Duration),
    Complete(Offer, StandbyState),
}
