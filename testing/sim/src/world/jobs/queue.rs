//! The requests of `millrace queue delete` and `millrace queue create`, in runs without faults.

use kafka_protocol::messages::DeleteGroupsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;
use millrace_client::core::raw::Target;
use millrace_host::text;

use super::operator::DONE;
use super::requests::Resource::{Group, Topic};
use super::requests::{self, Code};
use crate::options::WORKERS;
use crate::world::tasks::Handle;

const GUARD: &str = "share.guard.enable";
/// The time in which all brokers learn of a change.
const SPREAD: u64 = 50_000;

pub(super) async fn delete_group(handle: &Handle) -> Code {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![text(WORKERS).into()]);
    requests::ask(handle, Target::Coordinator(WORKERS.into()), request.into()).await
}

async fn remove_settings(handle: &Handle, validate_only: bool) -> Code {
    let own = handle.with(|world| world.newest.as_deref()?.group_configs().get(WORKERS).cloned()).await?;
    let removals =
        own.keys().map(|key| AlterableConfig::default().with_name(text(key)).with_config_operation(1).with_value(None));
    requests::alter(handle, Group, removals.collect(), validate_only).await
}

pub(super) async fn delete(handle: &Handle) -> Code {
    let code = remove_settings(handle, true).await;
    if code != DONE {
        return code;
    }
    requests::switch(handle, Group, &[(GUARD, "false")]).await;
    handle.sleep(SPREAD).await;
    let code = delete_group(handle).await;
    let code = if code == DONE { remove_settings(handle, false).await } else { code };
    if code != DONE {
        requests::switch(handle, Group, &[(GUARD, "true")]).await;
        return code;
    }
    handle.sleep(SPREAD).await;
    requests::switch(handle, Topic, &[("queue.names", "")]).await
}

pub(super) async fn create(handle: &Handle) -> Code {
    let settings = handle.with(|world| world.history.jobs.own.group()).await;
    let code = requests::switch(handle, Topic, &[("queue.names", WORKERS)]).await;
    if code == DONE { requests::set(handle, Group, &settings).await } else { code }
}
