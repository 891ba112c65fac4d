//! Engine API tests: streams.
