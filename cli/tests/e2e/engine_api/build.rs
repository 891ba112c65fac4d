//! Engine API tests: build.
