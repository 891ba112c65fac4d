//! Engine API tests: containers.
