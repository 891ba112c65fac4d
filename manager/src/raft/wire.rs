//! Wire format of Raft messages between managers. As with the log, Orca defines these messages itself, so that the
//! format does not depend on a library's types. Field numbers are never reused.

use api::version::{VersionMismatch, Versions};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use prost::Message;

use super::record::{EntryRecord, LogIdRecord, MembershipRecord, VoteRecord};
use super::types::{LogId, SnapshotMeta, StoredMembership, Types, Vote};
use crate::state::DecryptError;

/// The message format version that this release writes. The previous release must be able to read this version, so
/// support for reading a new version ships one release before that version is written.
pub const FORMAT: u32 = 1;
/// The message format versions that this release can read.
const SUPPORTED_FORMATS: Versions = Versions { lowest: 1, highest: FORMAT };

/// Checks that this release can read messages of version `format`.
///
/// # Errors
/// The error says which of the two managers to upgrade.
pub fn check_format(format: u32) -> Result<(), VersionMismatch> {
    SUPPORTED_FORMATS.negotiate("this manager", ("the other manager", Versions::advertised(format, 0))).map(drop)
}

fn log_id(record: Option<LogIdRecord>) -> Option<LogId> {
    record.map(Into::into)
}

fn vote(record: Option<VoteRecord>) -> Result<Vote, DecryptError> {
    record.map(Into::into).ok_or_else(|| DecryptError::Decode("the raft message has no vote field".into()))
}

/// An AppendEntries request from the leader to a follower.
#[derive(Clone, PartialEq, Message)]
pub struct AppendMessage {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "2")]
    previous: Option<LogIdRecord>,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<IndexedEntry>,
    #[prost(message, optional, tag = "4")]
    committed: Option<LogIdRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct IndexedEntry {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(message, optional, tag = "2")]
    entry: Option<EntryRecord>,
}

impl From<AppendEntriesRequest<Types>> for AppendMessage {
    fn from(request: AppendEntriesRequest<Types>) -> Self {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        let entry = |entry: &super::types::Entry| IndexedEntry { index: entry.log_id.index, entry: Some(entry.into()) };
        Self {
            vote: Some((&vote).into()),
            previous: prev_log_id.map(Into::into),
            entries: entries.iter().map(entry).collect(),
            committed: leader_commit.map(Into::into),
        }
    }
}

impl TryFrom<AppendMessage> for AppendEntriesRequest<Types> {
    type Error = DecryptError;

    fn try_from(message: AppendMessage) -> Result<Self, DecryptError> {
        let AppendMessage { vote: by, previous, entries, committed } = message;
        let entry = |IndexedEntry { index, entry }: IndexedEntry| {
            entry
                .ok_or_else(|| DecryptError::Decode("invalid AppendEntries request: an entry is missing".into()))?
                .into_entry(index)
        };

        Ok(Self {
            vote: vote(by)?,
            prev_log_id: log_id(previous),
            entries: entries.into_iter().map(entry).collect::<Result<_, _>>()?,
            leader_commit: log_id(committed),
        })
    }
}

/// A follower's response to an AppendEntries request.
#[derive(Clone, PartialEq, Message)]
pub struct AppendResponse {
    #[prost(oneof = "AppendOutcome", tags = "1, 2, 3, 4")]
    outcome: Option<AppendOutcome>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum AppendOutcome {
    #[prost(bool, tag = "1")]
    Success(bool),
    /// The follower accepted the entries only up to this position.
    #[prost(message, tag = "2")]
    Partial(Position),
    #[prost(bool, tag = "3")]
    Conflict(bool),
    #[prost(message, tag = "4")]
    Higher(VoteRecord),
}

#[derive(Clone, PartialEq, Message)]
struct Position {
    #[prost(message, optional, tag = "1")]
    at: Option<LogIdRecord>,
}

/// The positions that an AppendEntries request covers. Its response does not repeat them.
#[derive(Clone, Copy)]
pub struct AppendRange {
    previous: Option<LogId>,
    last: Option<LogId>,
}

impl AppendRange {
    pub fn of(request: &AppendEntriesRequest<Types>) -> Self {
        let previous = request.prev_log_id;
        Self { previous, last: request.entries.last().map(|entry| entry.log_id).or(previous) }
    }
}

impl AppendResponse {
    /// Encodes the follower's result for a request that covered `sent`.
    pub fn new(result: AppendResult<Types>, sent: AppendRange) -> Self {
        let outcome = match result {
            Ok(accepted) if accepted == sent.last => AppendOutcome::Success(true),
            Ok(accepted) => AppendOutcome::Partial(Position { at: accepted.map(Into::into) }),
            Err(AppendError::Conflict { .. }) => AppendOutcome::Conflict(true),
            Err(AppendError::HigherVote(vote)) => AppendOutcome::Higher((&vote).into()),
        };
        Self { outcome: Some(outcome) }
    }

    /// Decodes the follower's result for a request that covered `sent`.
    pub fn into_result(self, sent: AppendRange) -> Result<AppendResult<Types>, DecryptError> {
        Ok(match (self.outcome, sent.previous) {
            (Some(AppendOutcome::Success(_)), _) => Ok(sent.last),
            (Some(AppendOutcome::Partial(Position { at })), _) => Ok(log_id(at)),
            (Some(AppendOutcome::Conflict(_)), Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (Some(AppendOutcome::Higher(vote)), _) => Err(AppendError::HigherVote(vote.into())),
            _ => return Err(DecryptError::Decode("response type is not supported by this release".into())),
        })
    }
}

/// A candidate's vote or pre-vote request.
#[derive(Clone, PartialEq, Message)]
pub struct VoteMessage {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "2")]
    last: Option<LogIdRecord>,
    /// Whether `transfer_from` is set. Managers of the previous release read only this.
    #[prost(bool, tag = "3")]
    is_transfer: bool,
    /// The vote of the leader that has asked the candidate to take over.
    #[prost(message, optional, tag = "4")]
    transfer_from: Option<VoteRecord>,
}

impl From<VoteRequest<Types>> for VoteMessage {
    fn from(VoteRequest { vote, last_log_id, leadership_transfer_from }: VoteRequest<Types>) -> Self {
        Self {
            vote: Some((&vote).into()),
            last: last_log_id.map(Into::into),
            is_transfer: leadership_transfer_from.is_some(),
            transfer_from: leadership_transfer_from.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<VoteMessage> for VoteRequest<Types> {
    type Error = DecryptError;

    fn try_from(message: VoteMessage) -> Result<Self, DecryptError> {
        let VoteMessage { vote: by, last, is_transfer: _, transfer_from } = message;
        Ok(Self { vote: vote(by)?, last_log_id: log_id(last), leadership_transfer_from: transfer_from.map(Into::into) })
    }
}

/// A voter's response to a vote or pre-vote request.
#[derive(Clone, PartialEq, Message)]
pub struct VoteResponseMessage {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRecord>,
    #[prost(bool, tag = "2")]
    granted: bool,
    #[prost(message, optional, tag = "3")]
    last: Option<LogIdRecord>,
}

impl From<VoteResponse<Types>> for VoteResponseMessage {
    fn from(VoteResponse { vote, vote_granted, last_log_id }: VoteResponse<Types>) -> Self {
        Self { vote: Some((&vote).into()), granted: vote_granted, last: last_log_id.map(Into::into) }
    }
}

impl TryFrom<VoteResponseMessage> for VoteResponse<Types> {
    type Error = DecryptError;

    fn try_from(VoteResponseMessage { vote: by, granted, last }: VoteResponseMessage) -> Result<Self, DecryptError> {
        Ok(Self { vote: vote(by)?, vote_granted: granted, last_log_id: log_id(last) })
    }
}

/// The first message of a snapshot transfer, with the snapshot's metadata. The chunks follow.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotMessage {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "2")]
    last: Option<LogIdRecord>,
    #[prost(message, optional, tag = "3")]
    membership_at: Option<LogIdRecord>,
    #[prost(message, optional, tag = "4")]
    membership: Option<MembershipRecord>,
    /// Length of the state in bytes.
    #[prost(uint64, tag = "5")]
    pub length: u64,
}

impl SnapshotMessage {
    /// Creates the header message for a snapshot of `length` bytes.
    pub fn new(vote: &Vote, meta: &SnapshotMeta, length: u64) -> Self {
        Self {
            vote: Some(vote.into()),
            last: meta.last_log_id.map(Into::into),
            membership_at: meta.last_membership.log_id().map(Into::into),
            membership: Some(meta.last_membership.membership().into()),
            length,
        }
    }

    /// Returns the sender's vote and the snapshot's metadata.
    pub fn into_parts(self) -> Result<(Vote, SnapshotMeta), DecryptError> {
        let membership = self.membership.unwrap_or_default().try_into()?;
        let last_membership = StoredMembership::new(log_id(self.membership_at), membership);
        Ok((vote(self.vote)?, SnapshotMeta { last_log_id: log_id(self.last), last_membership }))
    }
}

/// A follower's response to a snapshot transfer.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotResponseMessage {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRecord>,
}

impl From<SnapshotResponse<Types>> for SnapshotResponseMessage {
    fn from(SnapshotResponse { vote }: SnapshotResponse<Types>) -> Self {
        Self { vote: Some((&vote).into()) }
    }
}

impl TryFrom<SnapshotResponseMessage> for SnapshotResponse<Types> {
    type Error = DecryptError;

    fn try_from(response: SnapshotResponseMessage) -> Result<Self, DecryptError> {
        Ok(Self { vote: vote(response.vote)? })
    }
}

/// A leader's request to transfer leadership to another member.
#[derive(Clone, PartialEq, Message)]
pub struct TransferMessage {
    #[prost(message, optional, tag = "1")]
    vote: Option<VoteRecord>,
    #[prost(uint64, tag = "2")]
    to: u64,
    #[prost(message, optional, tag = "3")]
    last: Option<LogIdRecord>,
}

impl From<TransferLeaderRequest<Types>> for TransferMessage {
    fn from(request: TransferLeaderRequest<Types>) -> Self {
        let last = request.last_log_id().copied().map(Into::into);
        Self { vote: Some(request.from_leader().into()), to: *request.to_node_id(), last }
    }
}

impl TryFrom<TransferMessage> for TransferLeaderRequest<Types> {
    type Error = DecryptError;

    fn try_from(TransferMessage { vote: by, to, last }: TransferMessage) -> Result<Self, DecryptError> {
        Ok(Self::new(vote(by)?, to, log_id(last)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes a format 1 message and asserts that encoding it again gives the same bytes.
    fn assert_round_trip<M, T>(hex: &str) -> T
    where
        M: Message + Default + From<T>,
        T: TryFrom<M, Error = DecryptError>,
    {
        let digits: Vec<u8> = hex.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let golden = hex::decode(digits).unwrap();
        let read = || T::try_from(super::super::record::decode::<M>(&golden).unwrap()).unwrap();
        assert_eq!(M::from(read()).encode_to_vec(), golden);
        read()
    }

    #[test]
    fn format_1_messages_round_trip() {
        let append: AppendEntriesRequest<Types> = assert_round_trip::<AppendMessage, _>(
            "0a06 0803 1009 1801  1206 0803 1009 1806  1a0f 0807 120b 0803 1009 2205 68656c6c6f  2206 0803 1009 1806",
        );
        assert_eq!((append.entries[0].log_id.index, append.vote.committed), (7, true));

        let sent = AppendRange::of(&append);
        for golden in ["0801", "1801", "2206 0804 100a 1801"] {
            let golden = hex::decode(golden.replace(' ', "")).unwrap();
            let result = AppendResponse::decode(&*golden).unwrap().into_result(sent).unwrap();
            assert_eq!(AppendResponse::new(result, sent).encode_to_vec(), golden);
        }

        let vote: VoteRequest<Types> =
            assert_round_trip::<VoteMessage, _>("0a04 0803 1009  1206 0803 1009 1806  1801  2206 0802 100a 1801");
        assert_eq!(vote.leadership_transfer_from.unwrap().leader_id.term, 2);
        assert!(!vote.vote.committed);

        let vote: VoteResponse<Types> =
            assert_round_trip::<VoteResponseMessage, _>("0a04 0803 1009  1001  1a06 0803 1009 1806");
        assert!(vote.vote_granted);
        assert_round_trip::<TransferMessage, TransferLeaderRequest<Types>>(
            "0a06 0803 1009 1801  100a  1a06 0803 1009 1806",
        );
        assert_round_trip::<SnapshotResponseMessage, SnapshotResponse<Types>>("0a06 0803 1009 1801");
    }

    #[test]
    fn unsupported_format_error_names_manager_to_upgrade() {
        assert_eq!(check_format(FORMAT), Ok(()));
        assert!(check_format(FORMAT + 1).unwrap_err().to_string().ends_with("upgrade this manager"));
        assert!(check_format(0).unwrap_err().to_string().ends_with("upgrade the other manager"));
    }
}
