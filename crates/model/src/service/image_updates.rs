//! Images that follow their tag (`x-orca-update`). The settings are service labels, so Docker's clients keep them.

use std::collections::BTreeMap;

use crate::{Schedule, Service, ServiceSpec, Timestamp, string_enum};

/// The label that holds the cron expression. The keys `io.orca.update.SETTING` hold the other settings.
pub(crate) const UPDATE_LABEL: &str = "io.orca.update";

/// When the leader looks up the tag of a service's image, and what it does with a new digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageUpdates {
    pub schedule: Schedule,
    /// `None` leaves it to [`Service::update_action`].
    pub action: Option<UpdateAction>,
}

/// What a new digest causes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateAction {
    /// A release.
    Apply,
    /// An alert.
    Notify,
}

string_enum!(UpdateAction, "apply or notify", Apply = "apply", Notify = "notify");

impl ImageUpdates {
    /// The names of the settings.
    pub const KEYS: [&str; 3] = ["schedule", "timezone", "action"];

    /// Returns the label that holds the setting `key`.
    pub fn label(key: &str) -> String {
        if key == "schedule" { UPDATE_LABEL.to_owned() } else { format!("{UPDATE_LABEL}.{key}") }
    }

    /// Reads the settings from the labels of a service.
    ///
    /// # Errors
    /// Returns the setting that is invalid, and why.
    pub fn from_labels(labels: &BTreeMap<String, String>) -> Result<Option<Self>, (&'static str, String)> {
        let [cron, timezone, action] = Self::KEYS.map(|key| labels.get(&Self::label(key)));
        let Some(cron) = cron else {
            let missing = ("schedule", "a schedule is required, such as \"0 4 * * *\"".to_owned());
            return if timezone.or(action).is_some() { Err(missing) } else { Ok(None) };
        };

        let mut schedule = Schedule::new(cron);
        if let Some(timezone) = timezone {
            schedule.timezone.clone_from(timezone);
        }
        schedule.validate().map_err(|it| (if it.key == "cron" { "schedule" } else { it.key }, it.reason))?;

        let action = action.map(|text| text.parse::<UpdateAction>()).transpose();
        Ok(Some(Self { schedule, action: action.map_err(|error| ("action", error.to_string()))? }))
    }
}

/// What the leader found when it last looked up the tag.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageCheck {
    pub at: Timestamp,
    /// The service's image at that time. The result says nothing about another one.
    pub image: String,
    /// The newer image that was not deployed, with its digest. Empty if there is none.
    pub available: String,
    /// Why the check or the update has failed. Empty if neither has.
    pub error: String,
    /// The images that the leader has deployed, oldest first. It deploys none of them again.
    pub tried: Vec<String>,
}

impl ImageCheck {
    /// The number of images that [`Self::tried`] keeps.
    pub const TRIED_MAX: usize = 16;
}

impl ServiceSpec {
    /// Returns how the service follows its tag, if it does.
    pub fn image_updates(&self) -> Option<ImageUpdates> {
        ImageUpdates::from_labels(&self.labels).ok()?
    }

    /// Returns whether the service follows its tag. Unlike [`Self::image_updates`], it parses nothing.
    pub fn follows_tag(&self) -> bool {
        self.labels.contains_key(UPDATE_LABEL)
    }

    /// Returns the image of the main container without its digest.
    pub fn image_tag(&self) -> &str {
        let image = &self.container.image;
        image.split_once('@').map_or(image, |(tag, _)| tag)
    }

    /// Checks that the service can follow its tag as it asks.
    ///
    /// # Errors
    /// Returns the setting that is invalid, and why.
    pub fn validate_image_updates(&self) -> Result<(), (&'static str, String)> {
        let Some(updates) = ImageUpdates::from_labels(&self.labels)? else { return Ok(()) };
        let has_backups = self.volume_policies.values().any(|policy| policy.backup.is_some());
        if updates.action == Some(UpdateAction::Apply) && self.has_exclusive_storage() && !has_backups {
            let reason = "a new image may change the service's data, so it needs a backup first: set x-orca-backup on \
                          its volume, or use `action: notify`";
            return Err(("action", reason.into()));
        }
        Ok(())
    }
}

impl Service {
    /// Returns whether a new image could change data that the service keeps.
    pub fn keeps_data(&self) -> bool {
        self.spec.has_exclusive_storage() || self.has_anonymous_volume()
    }

    /// Returns what a new digest causes. By default, a service with data only notifies.
    pub fn update_action(&self) -> UpdateAction {
        let default = if self.keeps_data() { UpdateAction::Notify } else { UpdateAction::Apply };
        self.spec.image_updates().and_then(|updates| updates.action).unwrap_or(default)
    }

    /// Returns the result of the last check, if it is about the image that the service still follows.
    pub fn current_image_check(&self) -> Option<&ImageCheck> {
        let is_current =
            self.spec.follows_tag() && !self.removing && self.image_check.image == self.spec.container.image;
        is_current.then_some(&self.image_check)
    }
}
