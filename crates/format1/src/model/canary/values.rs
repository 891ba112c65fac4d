//! The steps and the preview value of a canary. Both have a fixed size, so that update settings stay `Copy`.

use std::fmt;
use std::str::FromStr;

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
#[derive(Clone, Copy, PartialEq, Eq)]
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
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PreviewValue([u8; 32]);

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
