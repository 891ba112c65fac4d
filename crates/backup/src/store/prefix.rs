//! A directory of another store.

use std::ops::Range;

use bytes::Bytes;

use super::{Entry, SharedStore, Store, check_directory, check_name, join, relative};
use crate::error::Error;

/// The files below one directory of a store.
pub struct Prefix {
    store: SharedStore,
    prefix: String,
}

impl Prefix {
    /// Selects the directory `prefix` of `store`.
    pub fn new(store: SharedStore, prefix: &str) -> Self {
        Self { store, prefix: prefix.trim_matches('/').to_owned() }
    }

    fn full_name(&self, name: &str) -> Result<String, Error> {
        check_name(name).map(|()| join(&self.prefix, name))
    }
}

#[tonic::async_trait]
impl Store for Prefix {
    async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        check_directory(directory)?;
        let entries = self.store.list(&join(&self.prefix, directory)).await?;
        let strip = |entry: Entry| Some(Entry { name: relative(&self.prefix, &entry.name)?.to_owned(), ..entry });
        Ok(entries.into_iter().filter_map(strip).collect())
    }

    async fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        self.store.read(&self.full_name(name)?, range).await
    }

    async fn write(&self, name: &str, data: Bytes) -> Result<(), Error> {
        self.store.write(&self.full_name(name)?, data).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.store.delete(&self.full_name(name)?).await
    }
}
