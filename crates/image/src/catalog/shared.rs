//! A copy-on-write record, which makes copying and comparing a catalog cheap.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ImageRecord;

/// A record that copies of a catalog share until one of them borrows it mutably.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedRecord(Arc<ImageRecord>);

impl From<ImageRecord> for SharedRecord {
    fn from(record: ImageRecord) -> Self {
        Self(Arc::new(record))
    }
}

impl Deref for SharedRecord {
    type Target = ImageRecord;

    fn deref(&self) -> &ImageRecord {
        &self.0
    }
}

impl DerefMut for SharedRecord {
    fn deref_mut(&mut self) -> &mut ImageRecord {
        Arc::make_mut(&mut self.0)
    }
}

impl Serialize for SharedRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ImageRecord::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for SharedRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ImageRecord::deserialize(deserializer).map(Self::from)
    }
}
