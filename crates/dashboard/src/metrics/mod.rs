//! The history behind the charts.
//!
//! `sampler` reads the counters of all nodes in rounds, `rates` compares them with the previous round, and `history`
//! keeps the results in memory. `series` sums them for one chart, so the cost for the cluster does not depend on the
//! number of open charts.

mod history;
mod rates;
mod sampler;
mod series;
#[cfg(test)]
mod tests;

pub use sampler::Metrics;
#[cfg(test)]
pub use series::{Requests, Series, Usage};
pub use series::{Source, traffic, usage};
