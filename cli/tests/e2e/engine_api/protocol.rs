//! Engine API tests: protocol.
