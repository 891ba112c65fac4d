//! Conversions for load reports.

// The macro finds its types under these two names.
use ::model::load as model;

use super::encoding::{Map, Message, Nanos, Text, messages};
use crate::dispatcher as types;

messages! {
    LoadReport as "load" { tasks: Map<Text, Message>, services: Map<Text, Message> }

    TaskLoad as "task_load" { nano_cpus, memory_bytes }

    RequestLoad as "request_load" { milli_concurrency, waiting, idle: Nanos }
}
