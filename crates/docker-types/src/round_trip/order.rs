//! Merges the orders of updates and rollbacks. Clients read a default order like a chosen one, and writing it back must
//! not turn it into a choice.

use model::{ServiceSpec, UpdateConfig, UpdateOrder};

/// The orders of one spec.
#[derive(Clone, Copy)]
pub struct Orders {
    update: UpdateOrder,
    rollback: UpdateOrder,
}

impl Orders {
    /// Removes the orders from `spec`.
    pub fn take(spec: &mut ServiceSpec) -> Self {
        let take = |config: &mut UpdateConfig| std::mem::take(&mut config.order);
        Self {
            update: spec.update_config_mut().map(take).unwrap_or_default(),
            rollback: spec.rollback.as_mut().map(take).unwrap_or_default(),
        }
    }

    /// Stores these orders, which a client wrote, in `spec`. The client reads `shown` for `current`.
    pub fn merge_into(self, spec: &mut ServiceSpec, current: &ServiceSpec, shown: Self) {
        let choose = |written: UpdateOrder, shown: UpdateOrder, stored: Option<UpdateConfig>, default: UpdateOrder| {
            let stored = stored.unwrap_or_default().order;
            let is_written_back = if stored == UpdateOrder::Auto {
                // If the same request changes the default, the intent is unknown, and stop-first is the safe order.
                written == current.default_order() && (written == default || default == UpdateOrder::StopFirst)
            } else {
                written == shown
            };
            if is_written_back { stored } else { written }
        };

        let update = choose(self.update, shown.update, current.update_config(), spec.default_order());
        if let Some(config) = spec.update_config_mut() {
            config.order = update;
        }

        let rollback = choose(self.rollback, shown.rollback, current.rollback, spec.default_order());
        if rollback != spec.rollback.unwrap_or_default().order {
            spec.rollback.get_or_insert_default().order = rollback;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::round_trip::insert_defaults;
    use crate::round_trip::tests::{read, submit};

    fn routed() -> Value {
        json!({
            "Name": "web",
            "Labels": {"io.orca.route": "shop.localhost:80"},
            "TaskTemplate": {"ContainerSpec": {"Image": "web"}},
            "UpdateConfig": {"Parallelism": 2},
        })
    }

    #[test]
    fn default_order_reads_back_and_stays_a_default() {
        let stored = submit(routed(), None).unwrap();
        let mut shown = read(&stored);
        assert_eq!(shown["UpdateConfig"]["Order"], "start-first");
        assert_eq!(submit(shown.clone(), Some(&stored)).unwrap(), stored);

        insert_defaults(&mut shown, &stored);
        assert_eq!(shown["RollbackConfig"]["Order"], "start-first");
        assert!(submit(shown, Some(&stored)).unwrap().has_same_settings(&stored));
    }

    #[test]
    fn routed_service_starts_first_unless_its_tasks_must_not_overlap() {
        let stored = submit(routed(), None).unwrap();
        let mounting = |mount: Value| json!({"ContainerSpec": {"Image": "web", "Mounts": [mount]}});
        let bind = |read_only: bool| json!({"Type": "bind", "Source": "/a", "Target": "/a", "ReadOnly": read_only});

        for (key, value, expected) in [
            ("Labels", json!({}), "stop-first"),
            ("Singleton", json!(true), "stop-first"),
            ("UpdateConfig", json!({"Order": "stop-first"}), "stop-first"),
            ("EndpointSpec", json!({"Ports": [{"TargetPort": 80, "PublishMode": "host"}]}), "stop-first"),
            ("EndpointSpec", json!({"Ports": [{"TargetPort": 80}]}), "start-first"),
            ("TaskTemplate", mounting(bind(false)), "stop-first"),
            ("TaskTemplate", mounting(bind(true)), "start-first"),
            ("TaskTemplate", mounting(json!({"Type": "tmpfs", "Target": "/a"})), "start-first"),
        ] {
            let mut written = read(&stored);
            written[key] = value;
            let spec = submit(written.clone(), Some(&stored)).unwrap();

            assert_eq!(read(&spec)["UpdateConfig"]["Order"], expected, "{written}");
            assert_eq!(spec.with_default_order(UpdateConfig::default()).order.as_str(), expected, "{written}");
        }
    }
}
