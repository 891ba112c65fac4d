//! Packs the registry credentials for the images of a task into one secret value.

use model::SecretData;
use prost::Message;

use crate::image::TaskCredentials;

/// Packs the encoded credentials of each image. Returns `None` if there are none.
pub fn pack<'a>(by_image: impl Iterator<Item = (&'a str, &'a SecretData)>) -> Option<SecretData> {
    let by_image = by_image.map(|(image, data)| (image.to_owned(), data.reveal().to_vec())).collect();
    let packed = TaskCredentials { by_image };
    (!packed.by_image.is_empty()).then(|| SecretData::new(packed.encode_to_vec()))
}

/// Returns the encoded credentials that were packed for exactly this `image`.
pub fn find(packed: &SecretData, image: &str) -> Option<SecretData> {
    TaskCredentials::decode(packed.reveal()).ok()?.by_image.remove(image).map(SecretData::new)
}
