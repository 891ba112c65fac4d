//! A copy-on-write record, which makes copying, comparing and saving a catalog cheap.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use serde::ser::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use super::ImageRecord;

/// A record that copies of a catalog share until one of them borrows it mutably.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedRecord(Arc<Entry>);

#[derive(Clone, Debug)]
struct Entry {
    record: ImageRecord,
    /// The record as it was last saved, unless it has been borrowed mutably since.
    json: OnceLock<Box<RawValue>>,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.record == other.record
    }
}

impl Eq for Entry {}

impl From<ImageRecord> for SharedRecord {
    fn from(record: ImageRecord) -> Self {
        Self(Arc::new(Entry { record, json: OnceLock::new() }))
    }
}

impl Deref for SharedRecord {
    type Target = ImageRecord;

    fn deref(&self) -> &ImageRecord {
        &self.0.record
    }
}

impl DerefMut for SharedRecord {
    fn deref_mut(&mut self) -> &mut ImageRecord {
        let entry = Arc::make_mut(&mut self.0);
        entry.json.take();
        &mut entry.record
    }
}

impl Serialize for SharedRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Entry { record, json } = &*self.0;
        if let Some(json) = json.get() {
            return json.serialize(serializer);
        }

        let encoded = to_raw_value(record).map_err(S::Error::custom)?;
        json.get_or_init(|| encoded).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SharedRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ImageRecord::deserialize(deserializer).map(Self::from)
    }
}
