//! The data of the charts.
//!
//! Nodes keep their own history. `poller` reads it while a chart is open, and `series` sums the responses.

mod poller;
mod series;
#[cfg(test)]
mod tests;

pub use poller::watch;
#[cfg(test)]
pub use series::Series;
pub use series::{Range, Requests, Source, Usage};
