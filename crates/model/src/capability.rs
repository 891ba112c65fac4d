//! Names of Linux capabilities.

/// Returns a capability name in upper case and without the `CAP_` prefix. The capability need not exist.
pub fn normalize(name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    upper.strip_prefix("CAP_").unwrap_or(&upper).to_owned()
}
