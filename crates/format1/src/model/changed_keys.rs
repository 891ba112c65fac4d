//! Compares two structs field by field.

/// Returns the Compose key of each field that differs. Every field must be listed: with its key, or after a semicolon
/// if the caller compares it.
macro_rules! changed_keys {
    ($type:ident, $before:expr, $after:expr, $($field:ident: $word:literal),+ $(; $($rest:ident),+)?) => {{
        let $type { $($field,)+ $($($rest: _,)+)? } = $before;
        let mut words = Vec::new();
        $(if *$field != $after.$field {
            words.push($word);
        })+
        words
    }};
}

pub(crate) use changed_keys;
