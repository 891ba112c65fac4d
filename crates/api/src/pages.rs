//! Splits lists into pages.
//!
//! A page token names the last object of the previous page, so a server keeps no state between pages.

use prost::Message;
use tonic::Status;

/// The size at which a page is full, in bytes. Its last objects may exceed it.
pub const PAGE_BYTES: usize = 1 << 20;

/// The objects of one response.
pub struct Page<T, W> {
    pub objects: Vec<T>,
    pub encoded: Vec<W>,
    /// `None` on the last page.
    pub next_token: Option<String>,
}

impl<T: Copy, W: Message> Page<T, W> {
    /// Takes objects until the page is full, or all of them unless `is_paged`. Objects with the same `token` stay
    /// together. Those for which `encode` returns `None` are left out.
    pub fn fill(
        objects: impl Iterator<Item = T>,
        is_paged: bool,
        token: impl Fn(T) -> String,
        encode: impl Fn(T) -> Option<W>,
    ) -> Self {
        let mut page = Self { objects: Vec::new(), encoded: Vec::new(), next_token: None };
        let mut bytes = 0;
        for object in objects {
            if is_paged && bytes >= PAGE_BYTES {
                page.next_token = page.objects.last().map(|last| token(*last)).filter(|last| *last != token(object));
                if page.next_token.is_some() {
                    break;
                }
            }

            let Some(encoded) = encode(object) else { continue };
            bytes += encoded.encoded_len();
            page.encoded.push(encoded);
            page.objects.push(object);
        }
        page
    }
}

/// Returns the position after which a page starts, or `None` for the first page.
///
/// # Errors
/// Returns `InvalidArgument` if `parse` rejects the token.
pub fn position<T>(token: Option<&str>, parse: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>, Status> {
    let invalid = || Status::invalid_argument("invalid page token: request the list again from its first page");
    token.filter(|token| !token.is_empty()).map(|token| parse(token).ok_or_else(invalid)).transpose()
}
