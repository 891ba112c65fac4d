//! The steps and the preview value of a canary. Both have a fixed size, so that update settings stay `Copy`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Copies `values` into an array, and fills the rest with zeros. Returns `None` if they do not fit.
fn padded<const N: usize>(values: &[u8]) -> Option<[u8; N]> {
    let mut array = [0; N];
    array.get_mut(..values.len())?.copy_from_slice(values);
    Some(array)
}

fn unpadded(array: &[u8]) -> &[u8] {
    array.split(|value| *value == 0).next().unwrap_or_default()
}

/// The rising percentages of requests that a canary receives in turn. As text, it is `5/25/50`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanarySteps([u8; 10]);

impl CanarySteps {
    /// Returns the percentage of each step.
    pub fn weights(&self) -> &[u8] {
        unpadded(&self.0)
    }
}

impl FromStr for CanarySteps {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let weight = |step: &str| step.trim_end_matches('%').parse::<u8>().ok().filter(|it| (1..100).contains(it));
        let weights: Option<Vec<u8>> = text.split('/').map(weight).collect();

        let rising = weights.filter(|weights| weights.is_sorted_by(|a, b| a < b));
        rising.and_then(|weights| padded(&weights)).map(Self).ok_or(
            "expected up to 10 rising percentages from 1 to 99, such as 5/25/50; the promotion follows the last one",
        )
    }
}

impl fmt::Display for CanarySteps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.weights().iter().map(u8::to_string)).join("/"))
    }
}

/// The value of the `Orca-Preview` header that sends a request to the canary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewValue([u8; 32]);

impl PreviewValue {
    /// Returns whether `header` is this value. The time taken does not depend on where they differ.
    pub fn matches(&self, header: &[u8]) -> bool {
        let own = unpadded(&self.0);
        own.len() == header.len() && own.iter().zip(header).fold(0u8, |bits, (a, b)| bits | (a ^ b)) == 0
    }
}

impl FromStr for PreviewValue {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_valid = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        let value = padded(text.as_bytes()).filter(|_| is_valid);
        value.map(Self).ok_or("expected 1 to 32 of the characters a-z A-Z 0-9 _ . -")
    }
}

impl fmt::Display for PreviewValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(unpadded(&self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_rise_and_leave_requests_for_both_versions() {
        assert_eq!("5%/25/99".parse::<CanarySteps>().unwrap().to_string(), "5/25/99");
        for text in ["", "0/5", "5/5", "25/5", "50/100", "5//6", "1/2/3/4/5/6/7/8/9/10/11"] {
            assert!(text.parse::<CanarySteps>().is_err(), "{text}");
        }
    }
}
