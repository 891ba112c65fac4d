//! Engine API tests: images.
