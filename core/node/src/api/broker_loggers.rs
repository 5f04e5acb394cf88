//! The "broker logger" config resource (KIP-412): this process's log levels. Changes last until the process exits.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::{ItemError, Outcome};
use millrace_types::{BrokerId, ErrorCode};

use super::config_resource::invalid;
use crate::loggers::{Level, Loggers, ROOT};

/// The protocol's config source code for a log level (`DYNAMIC_BROKER_LOGGER_CONFIG`).
const SOURCE: i8 = 6;

/// Returns every logger as a row of DescribeConfigs. As in Kafka, the rows have no type and an empty documentation.
pub(super) fn describe(
    loggers: &Loggers,
    me: BrokerId,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ItemError> {
    match name.parse::<i32>() {
        Ok(id) if BrokerId(id) == me => {}
        Ok(id) => return Err(invalid(format!("Unexpected broker id, expected {me} but received {id}"))),
        Err(_) if name.is_empty() => return Err(invalid("Broker id must not be empty".to_owned())),
        Err(_) => return Err(invalid(format!("Broker id must be an integer, but it is: {name}"))),
    }
    let row = |(name, level): (String, Level)| {
        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_string(name))
            .with_value(Some(StrBytes::from_static_str(level.name())))
            .with_config_source(SOURCE)
    };
    Ok(loggers.all().into_iter().map(row).collect())
}

/// Validates the log level changes in `resource`, then applies them unless `validate_only` is set. One invalid change
/// rejects them all.
pub(super) fn alter(
    loggers: &Loggers,
    me: BrokerId,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Outcome<()> {
    match resource.resource_name.parse::<i32>() {
        Ok(id) if BrokerId(id) == me => {}
        Ok(id) => return Err(invalid(format!("Unexpected node id. Expected {me}, but received {id}"))),
        Err(_) => {
            return Err(invalid(format!("Node id must be an integer, but it is: {}", resource.resource_name.as_str())));
        }
    }
    let mut names = BTreeSet::new();
    let mut changes = Vec::with_capacity(resource.configs.len());
    for config in &resource.configs {
        let name = config.name.as_str();
        if !names.insert(name) {
            return Err(invalid("Error due to duplicate config keys".to_owned()));
        }
        let refused = |text: String| Err(ItemError::new(ErrorCode::InvalidConfig, text));
        if !loggers.knows(name) {
            return refused(format!("Logger {name} does not exist!"));
        }
        let level = match (config.config_operation, config.value.as_deref()) {
            (0, None) => return Err(invalid(format!("Null value not supported for : {name}"))),
            (0, Some(value)) => match Level::settable(value) {
                Some(level) => Some(level),
                None => {
                    return refused(format!(
                        "Cannot set the log level of {name} to {value} as it is not a supported log level. Valid log \
                         levels are DEBUG, ERROR, FATAL, INFO, TRACE, WARN"
                    ));
                }
            },
            (1, _) if name == ROOT => {
                return Err(invalid("Removing the log level of the root logger is not allowed".to_owned()));
            }
            (1, _) => None,
            (2 | 3, _) => {
                let operation = if config.config_operation == 2 { "APPEND" } else { "SUBTRACT" };
                let text = format!("{operation} operation is not allowed for the BROKER_LOGGER resource");
                return Err(invalid(text));
            }
            (other, _) => return Err(invalid(format!("Unknown operations type {other}"))),
        };
        changes.push((name.to_owned(), level));
    }
    if !validate_only {
        loggers.change(changes);
    }
    Ok(())
}
