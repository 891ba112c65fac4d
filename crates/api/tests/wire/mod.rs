//! Tests of the wire format's guarantees: conversions are lossless, messages from every released version still decode,
//! and no input causes a panic.

mod golden;
mod hostile;
mod invalid;
mod round_trip;
mod samples;
mod strategies;
mod tables;
