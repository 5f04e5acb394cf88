//! Finds the uses of an application that this build lacks.
//!
//! A build without one refuses to start in a cluster that uses it, and refuses every change that would begin its use.

use std::collections::BTreeMap;
use std::fmt;

use crate::adoption::AdoptionChange;
use crate::config::{
    Application, BrokerConfig, CONDITIONAL_APPEND_ENABLE, CONFLUENT_KEY_SCHEMA_VALIDATION,
    CONFLUENT_VALUE_SCHEMA_VALIDATION, DELIVERY_MODE, REMOTE_BACKUP_ALL_ENABLE, REMOTE_STORAGE_ENABLE,
    SCHEMA_REGISTRY_ENABLE, SCHEMA_REGISTRY_LISTENER, protects_jobs,
};
use crate::entry::Change;
use crate::image::Image;

/// Something that needs an application which this build lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingApplication {
    /// The application.
    pub application: Application,
    /// The topic, group or setting that needs it.
    pub user: String,
}

impl fmt::Display for MissingApplication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { application, user } = self;
        write!(f, "{}, which {user} needs; use a build with the Cargo feature `{application}`", application.absence())
    }
}

/// Returns the application that a setting of a broker or a topic switches on.
fn switched_on_by(key: &str, value: &str) -> Option<Application> {
    let switches = [
        (SCHEMA_REGISTRY_ENABLE.name, "true", Application::Registry),
        (CONFLUENT_KEY_SCHEMA_VALIDATION.name, "true", Application::Registry),
        (CONFLUENT_VALUE_SCHEMA_VALIDATION.name, "true", Application::Registry),
        // The backups decide when the objects of a deleted topic may go, so tiered storage needs them. A store alone
        // is no use, since every single broker has one by default.
        (REMOTE_STORAGE_ENABLE.name, "true", Application::Backup),
        (REMOTE_BACKUP_ALL_ENABLE.name, "true", Application::Backup),
        (DELIVERY_MODE.name, "scheduled", Application::Queues),
        (CONDITIONAL_APPEND_ENABLE.name, "true", Application::Keys),
    ];
    if key == SCHEMA_REGISTRY_LISTENER.name && !value.is_empty() {
        return Some(Application::Registry);
    }
    switches.into_iter().find(|(name, on, _)| *name == key && on.eq_ignore_ascii_case(value)).map(|row| row.2)
}

/// The applications that a build lacks. Each check passes at once if there are none.
#[derive(Debug, Clone, Copy)]
pub struct Missing<'a>(pub &'a [Application]);

impl Missing<'_> {
    /// Checks the configuration with which a broker starts.
    pub fn check_config(self, config: &BrokerConfig) -> Result<(), MissingApplication> {
        config.iter().try_for_each(|(key, value)| self.check_setting(key, value, "this broker"))
    }

    /// Checks the metadata of a cluster.
    pub fn check_image(self, image: &Image) -> Result<(), MissingApplication> {
        if self.0.is_empty() {
            return Ok(());
        }
        if image.defaults().schema_registry {
            self.require(Application::Registry, format!("the cluster's {}", SCHEMA_REGISTRY_ENABLE.name))?;
        }
        if image.tiering().is_used() {
            self.require(Application::Backup, "the cluster's folder in the remote store".to_owned())?;
        }
        if image.link().is_some() {
            self.require(Application::Adoption, "the link to another cluster".to_owned())?;
        }
        self.check_settings(&image.broker_configs().default, "the cluster")?;
        for topic in image.topics() {
            if topic.is_mirror() {
                self.require(Application::Adoption, format!("the mirror {}", topic.name))?;
            }
            self.check_settings(&topic.overrides, &format!("topic {}", topic.name))?;
        }
        image.group_configs().iter().try_for_each(|(group, overrides)| self.check_group(group, overrides))
    }

    /// Checks a change that is planned on `image`.
    pub(crate) fn check_change(self, image: &Image, change: &Change) -> Result<(), MissingApplication> {
        match change {
            _ if self.0.is_empty() => Ok(()),
            Change::CreateTopic(topic) => self.check_settings(&topic.overrides, &format!("topic {}", topic.name)),
            Change::SetTopicConfig { id, overrides } => {
                let name = image.topic_by_id(*id).map_or_else(|| id.to_string(), |topic| topic.name.to_string());
                self.check_settings(overrides, &format!("topic {name}"))
            }
            Change::SetBrokerConfig { overrides, .. } => self.check_settings(overrides, "the cluster"),
            Change::SetGroupConfig { group, overrides } => self.check_group(group, overrides),
            Change::Adoption(AdoptionChange::SetLink(_)) => {
                self.require(Application::Adoption, "the link to another cluster".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Share groups and their dead letters belong to Kafka's protocol, so they need no application.
    fn check_group(self, group: &str, overrides: &BTreeMap<String, String>) -> Result<(), MissingApplication> {
        if protects_jobs(overrides) { self.require(Application::Queues, format!("the queue {group}")) } else { Ok(()) }
    }

    fn check_settings(self, settings: &BTreeMap<String, String>, owner: &str) -> Result<(), MissingApplication> {
        settings.iter().try_for_each(|(key, value)| self.check_setting(key, value, owner))
    }

    fn check_setting(self, key: &str, value: &str, owner: &str) -> Result<(), MissingApplication> {
        match switched_on_by(key, value) {
            Some(application) => self.require(application, format!("{key} of {owner}")),
            None => Ok(()),
        }
    }

    fn require(self, application: Application, user: String) -> Result<(), MissingApplication> {
        if self.0.contains(&application) { Err(MissingApplication { application, user }) } else { Ok(()) }
    }
}
