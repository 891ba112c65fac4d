//! The change to one object: its key, and the fields of its message that differ. Most changes touch a small field of a
//! large object, such as the status of a task or the progress of a service's update.

use api::log as wire;
use model::{ConfigId, NetworkId, NodeId, RepositoryId, SecretId, ServiceId, StandbyId, TaskId};
use prost::encoding::{DecodeContext, decode_key, skip_field};

use super::CodecError;

/// A field's number, and its encoding with all repetitions.
type Field<'a> = (u32, &'a [u8]);

/// Returns the change that deletes an object.
pub fn deletion(table: u32, key: Vec<u8>) -> wire::Change {
    wire::Change { table, key, is_deleted: true, ..wire::Change::default() }
}

/// Returns the change that turns the encoded message `old` into `new`. `old` is empty for a new object.
pub fn between(table: u32, key: Vec<u8>, old: &[u8], new: &[u8]) -> wire::Change {
    // This process has just encoded both messages.
    let old = split(old).unwrap_or_default();
    let new = split(new).unwrap_or_default();

    let mut fields = Vec::new();
    for (_, encoded) in new.iter().filter(|field| !old.contains(field)) {
        fields.extend_from_slice(encoded);
    }

    let cleared = old.iter().map(|(number, _)| *number).filter(|number| !has_field(&new, *number)).collect();
    wire::Change { table, key, fields, cleared, is_deleted: false }
}

/// Returns the encoded message that `change` makes of `old`.
///
/// # Errors
/// Fails if the change's fields are not a protobuf message.
pub fn apply(old: &[u8], change: wire::Change) -> Result<Vec<u8>, CodecError> {
    let replaced = split(&change.fields)?;
    let mut kept = split(old)?;
    kept.retain(|(number, _)| !has_field(&replaced, *number) && !change.cleared.contains(number));

    let mut message = change.fields;
    kept.iter().for_each(|(_, encoded)| message.extend_from_slice(encoded));
    Ok(message)
}

fn has_field(fields: &[Field<'_>], wanted: u32) -> bool {
    fields.iter().any(|(number, _)| *number == wanted)
}

/// Splits an encoded message into its fields. The encoder writes the items of a repeated field in a row.
fn split(message: &[u8]) -> Result<Vec<Field<'_>>, prost::DecodeError> {
    let mut fields: Vec<Field<'_>> = Vec::new();
    let mut unread = message;
    while !unread.is_empty() {
        let mut start = message.len() - unread.len();
        let (number, wire_type) = decode_key(&mut unread)?;
        skip_field(wire_type, number, &mut unread, DecodeContext::default())?;

        if let Some((_, earlier_items)) = fields.pop_if(|(last, _)| *last == number) {
            start -= earlier_items.len();
        }
        fields.push((number, &message[start..message.len() - unread.len()]));
    }
    Ok(fields)
}

/// Identifies an object within its table.
pub trait Key: Sized {
    fn to_key(&self) -> Vec<u8>;

    fn from_key(key: &[u8]) -> Result<Self, CodecError>;
}

fn invalid(key: &[u8]) -> CodecError {
    CodecError::InvalidValue(hex::encode(&key[..key.len().min(50)]))
}

macro_rules! id_keys {
    ($($id:ty),+) => {
        $(impl Key for $id {
            fn to_key(&self) -> Vec<u8> {
                self.bits().to_be_bytes().to_vec()
            }

            fn from_key(key: &[u8]) -> Result<Self, CodecError> {
                Ok(Self::from_random(u128::from_be_bytes(key.try_into().map_err(|_| invalid(key))?)))
            }
        })+
    };
}

id_keys!(ConfigId, NetworkId, NodeId, RepositoryId, SecretId, ServiceId, StandbyId, TaskId);

/// The key of a table with one object.
impl Key for () {
    fn to_key(&self) -> Vec<u8> {
        Vec::new()
    }

    fn from_key(_: &[u8]) -> Result<Self, CodecError> {
        Ok(())
    }
}

impl Key for String {
    fn to_key(&self) -> Vec<u8> {
        self.clone().into_bytes()
    }

    fn from_key(key: &[u8]) -> Result<Self, CodecError> {
        Self::from_utf8(key.to_vec()).map_err(|_| invalid(key))
    }
}

/// The name and the node of a volume.
impl Key for (String, NodeId) {
    fn to_key(&self) -> Vec<u8> {
        [self.0.to_key(), self.1.to_key()].concat()
    }

    fn from_key(key: &[u8]) -> Result<Self, CodecError> {
        let (name, node) = key.split_last_chunk::<16>().ok_or_else(|| invalid(key))?;
        Ok((String::from_key(name)?, NodeId::from_key(node)?))
    }
}

/// The stack and the number of a release.
impl Key for (String, u64) {
    fn to_key(&self) -> Vec<u8> {
        [self.0.as_bytes(), &self.1.to_be_bytes()].concat()
    }

    fn from_key(key: &[u8]) -> Result<Self, CodecError> {
        let (stack, number) = key.split_last_chunk().ok_or_else(|| invalid(key))?;
        Ok((String::from_key(stack)?, u64::from_be_bytes(*number)))
    }
}
