//! Inspects the causes of a failed request.

use std::error::Error as StdError;
use std::io;

/// Finds an error of type `E` in an error's chain of causes.
pub fn find_cause<'a, E: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a E> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<E>() {
            return Some(found);
        }
        // `io::Error::source` skips the wrapped error, so inspect it directly.
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(found) = inner.and_then(|inner| find_cause::<E>(inner)) {
            return Some(found);
        }
        next = error.source();
    }
    None
}

/// Formats an error and its causes on one line.
pub fn error_chain(error: &(dyn StdError + 'static)) -> String {
    if let Some(error) = find_cause::<rustls::Error>(error) {
        return sys::tls::describe(error);
    }

    // The message of hyper's client is only the name of a variant.
    let cause = error.source().filter(|_| error.is::<hyper_util::client::legacy::Error>());
    let mut texts: Vec<String> = Vec::new();
    let mut next = cause.or(Some(error));
    while let Some(error) = next {
        let text = error.to_string();
        // Some errors already include the message of their cause.
        if texts.last().is_none_or(|last| !last.contains(&text)) {
            texts.push(text);
        }
        next = error.source();
    }
    texts.join(": ")
}
