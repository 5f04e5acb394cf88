//! Runs the registry of broker 1 on a fake host.

use millrace_schemas::registry::Query;
use millrace_services::testing::{Fake, start_with};

use super::{ResponseFormat, answer};

#[test]
fn the_registry_gives_up_on_a_log_without_a_leader_after_three_seconds() {
    let host = Fake::new();
    let (answer, time) = host.run(answer(
        &start_with(&host, vec![&crate::App]),
        Query::Schema(1.into()),
        Default::default(),
        ResponseFormat::Text,
    ));
    assert_eq!(answer.unwrap_err().to_string(), "The topic _schemas is not available: it has no leader");
    assert_eq!(time.as_secs(), 3);
}
