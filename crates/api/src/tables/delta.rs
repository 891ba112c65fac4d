//! Deltas between two encoded tables. A row is one top-level protobuf field.

use std::collections::HashMap;
use std::io::Read;

use prost::Message;

use crate::client::MESSAGE_MAX;
use crate::dispatcher::{TableDelta, TableEdit};

/// Most of what remains at this level is random IDs, which no level can shrink.
const COMPRESSION_LEVEL: i32 = 1;

/// Returns the encoded delta that builds `new` from nothing.
pub fn whole(new: &[u8]) -> Vec<u8> {
    TableDelta { edits: vec![TableEdit { literal: new.to_vec(), ..TableEdit::default() }] }.encode_to_vec()
}

/// Returns the encoded delta that builds `new` from `old`.
pub fn between(old: &[u8], new: &[u8]) -> Vec<u8> {
    let offsets: HashMap<&[u8], u64> = rows(old).collect();
    let mut edits: Vec<TableEdit> = Vec::new();
    for (row, _) in rows(new) {
        let length = row.len() as u64;
        match (offsets.get(row), edits.last_mut()) {
            (Some(&offset), Some(last)) if last.literal.is_empty() && last.offset + last.length == offset => {
                last.length += length;
            }
            (Some(&offset), _) => edits.push(TableEdit { offset, length, literal: Vec::new() }),
            (None, Some(last)) => last.literal.extend_from_slice(row),
            (None, None) => edits.push(TableEdit { literal: row.to_vec(), ..TableEdit::default() }),
        }
    }
    TableDelta { edits }.encode_to_vec()
}

/// Applies an encoded delta. Returns `None` if it is malformed or the result exceeds [`MESSAGE_MAX`].
pub fn apply(old: &[u8], delta: &[u8]) -> Option<Vec<u8>> {
    let mut new = Vec::new();
    for TableEdit { offset, length, literal } in TableDelta::decode(delta).ok()?.edits {
        new.extend_from_slice(old.get(usize::try_from(offset).ok()?..)?.get(..usize::try_from(length).ok()?)?);
        new.extend(literal);
        if new.len() > MESSAGE_MAX {
            return None;
        }
    }
    Some(new)
}

/// Compresses an encoded delta. Returns `None` if that does not make it smaller.
pub fn compress(delta: &[u8]) -> Option<Vec<u8>> {
    zstd::bulk::compress(delta, COMPRESSION_LEVEL).ok().filter(|compressed| compressed.len() < delta.len())
}

/// Reverses [`compress`]. Returns `None` if the input is malformed or the result exceeds [`MESSAGE_MAX`].
pub fn decompress(compressed: &[u8]) -> Option<Vec<u8>> {
    let decoder = zstd::Decoder::with_buffer(compressed).ok()?;
    let mut delta = Vec::new();
    decoder.take(MESSAGE_MAX as u64 + 1).read_to_end(&mut delta).ok()?;
    (delta.len() <= MESSAGE_MAX).then_some(delta)
}

/// Returns each row with its offset.
fn rows(table: &[u8]) -> impl Iterator<Item = (&[u8], u64)> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let start = offset;
        let mut rest = table.get(offset..).filter(|rest| !rest.is_empty())?;
        prost::encoding::decode_key(&mut rest).ok()?;
        let length = prost::decode_length_delimiter(&mut rest).ok()?;
        offset = table.len() - rest.len() + length;
        Some((table.get(start..offset)?, start as u64))
    })
}
