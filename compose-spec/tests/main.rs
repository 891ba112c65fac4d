//! Integration tests of the Compose loader and translator.
#![allow(clippy::unwrap_used)]

mod attributes;
mod config;
mod conformance;
mod loading;
mod privileges;
mod properties;
mod real;
mod robustness;
