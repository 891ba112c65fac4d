//! Deltas between two encoded tables. A row is one top-level protobuf field.

use std::collections::HashMap;

use prost::Message;

use crate::client::MESSAGE_MAX;
use crate::dispatcher::{TableDelta, TableEdit};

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
