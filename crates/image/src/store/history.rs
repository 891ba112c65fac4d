//! `image history`: lists the steps that built an image.

use oci::Digest;
use oci::manifest::History;

use super::Store;
use crate::catalog::familiar;
use crate::error::Result;

/// One step in an image's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The image ID. Set only for the last step, because earlier steps are not stored as images.
    pub id: Option<Digest>,
    /// Creation time in RFC 3339 format, or empty if unknown.
    pub created: String,
    pub created_by: String,
    /// Uncompressed size in bytes of the step's layer, or 0 if the step created no layer.
    pub size: u64,
    pub comment: String,
    /// The image's tags in familiar (short) form. Set only for the last step.
    pub tags: Vec<String>,
}

impl Store {
    /// Returns the history of the image identified by `text`, newest step first. Layers that the config's history does
    /// not mention are listed as steps without a description.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`].
    pub fn history(&self, text: &str) -> Result<Vec<HistoryEntry>> {
        let (id, record) = self.find(text)?;
        let image = self.read_image(id, &record)?;
        let mut sizes = record.layer_sizes.iter().copied();
        let mut steps: Vec<HistoryEntry> = Vec::new();
        for step in &image.config.history {
            let size = if step.empty_layer == Some(true) { 0 } else { sizes.next().unwrap_or_default() };
            steps.push(entry(step, size));
        }

        steps.extend(sizes.map(|size| entry(&History::default(), size)));
        if let Some(last) = steps.last_mut() {
            last.id = Some(id);
            last.tags = record.tags.iter().map(|name| familiar(name)).collect();
        }

        steps.reverse();
        Ok(steps)
    }
}

fn entry(step: &History, size: u64) -> HistoryEntry {
    HistoryEntry {
        id: None,
        created: step.created.clone().unwrap_or_default(),
        created_by: step.created_by.clone().unwrap_or_default(),
        size,
        comment: step.comment.clone().unwrap_or_default(),
        tags: Vec::new(),
    }
}
