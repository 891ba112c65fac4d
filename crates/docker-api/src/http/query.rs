//! Query parameters.

use std::str::FromStr;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use client::http_error::{ApiError, Result};
use docker_types::filters::Filters;
use serde::de::DeserializeOwned;

/// The decoded query of a request. As in Docker, the first value of a key counts, and an empty value means not set.
#[derive(Debug, Clone, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses the text after the `?` of a URL.
    pub fn parse(query: &str) -> Self {
        Self(url::form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    /// Returns every value of a repeatable parameter, including empty ones.
    pub fn all(&self, key: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Returns the value of `key`, unless it is missing or empty.
    pub fn get(&self, key: &'static str) -> Option<&str> {
        self.all(key).next().filter(|value| !value.is_empty())
    }

    /// Returns a boolean parameter that defaults to false.
    pub fn flag(&self, key: &'static str) -> bool {
        self.flag_or(key, false)
    }

    /// Returns a boolean parameter. Every value is true except an empty one, `0`, `no`, `false` and `none`.
    pub fn flag_or(&self, key: &'static str, default: bool) -> bool {
        let is_true = |value: &str| !["", "0", "no", "false", "none"].contains(&value.trim().to_lowercase().as_str());
        self.all(key).next().map_or(default, is_true)
    }

    /// Parses a number.
    ///
    /// # Errors
    /// Returns status 400 if the value is not a number in the range of `T`.
    pub fn number<T: FromStr>(&self, key: &'static str) -> Result<Option<T>> {
        let invalid = |value| ApiError::bad_request(format!("invalid value {value:?} for {key}: expected a number"));
        self.get(key).map(|value| value.parse().map_err(|_| invalid(value))).transpose()
    }

    /// Parses a parameter that contains JSON, or returns the default if it is not set.
    ///
    /// # Errors
    /// Returns status 400 if the JSON is invalid.
    pub fn json<T: DeserializeOwned + Default>(&self, key: &'static str) -> Result<T> {
        let Some(text) = self.get(key) else { return Ok(T::default()) };
        let invalid = |error: String| ApiError::bad_request(format!("invalid JSON in {key}: {error}"));
        let value = serde_json::from_str(text).map_err(|error| invalid(error.to_string()))?;
        docker_types::json::from_value(&value).map_err(|error| invalid(error.to_string()))
    }

    /// Parses the `filters` parameter.
    ///
    /// # Errors
    /// Returns status 400 if it is malformed or has a key that is not in `keys`.
    pub fn filters(&self, keys: &[&str]) -> Result<Filters> {
        Ok(Filters::from_json(self.get("filters").unwrap_or_default(), keys)?)
    }

    /// Adds the parameters of a URL or a form, which take precedence over the present ones. Rejects what Go's
    /// `url.ParseQuery` rejects, because a request that lost its filters would affect too many objects.
    pub(super) fn prepend(&mut self, encoded: &[u8]) -> Result<()> {
        let is_escape = |rest: &[u8]| rest.get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        if encoded.contains(&b';') || !encoded.split(|byte| *byte == b'%').skip(1).all(is_escape) {
            return Err(ApiError::bad_request(
                "invalid parameters: separate them with &, and write ; as %3B and % as %25",
            ));
        }

        self.0.splice(..0, url::form_urlencoded::parse(encoded).into_owned());
        Ok(())
    }
}

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}
