//! Conversions for autoscaling.

use super::encoding::{List, Message, Nanos, Optional, Time, messages};
use crate::types;

messages! {
    Autoscale as "autoscale" { min, max, cpu: Optional<Message>, memory: Optional<Message>, concurrency, idle: Nanos }

    ScalingTarget as "scaling_target" { amount, is_percent }

    Scaling as "scaling" { is_stopped, changes: List<Message> }

    ScalingChange as "scaling_change" { at: Time, from, to, reason }
}
