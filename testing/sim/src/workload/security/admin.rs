//! The administrator of ACLs, passwords and quotas. It changes them at random and through any broker, and sets their
//! final values after the faults.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{AlterClientQuotasRequest, ApiKey, ResponseKind};
use millrace_support::SeededRng;
use millrace_types::acl::Acl;
use millrace_types::quota::QuotaKey::{ConsumerByteRate, ProducerByteRate, RequestPercentage};
use millrace_types::{ErrorCode, Instant, Offset};

use super::requests::{ACLS, Entity, create_acls, delete_acls, quota_entry, set_password};
use super::rules;
use crate::accounts::{ADMIN, FINAL_PASSWORD, GUEST, GUEST_PASSWORDS, WORKER};
use crate::observed::Part;
use crate::options::{Options, SecurityOptions};
use crate::workload::admin::{CREATE, create};
use crate::workload::raw::{Raw, Reply};
use crate::workload::{Client, Context, Wire};

/// The entities that get quotas. The first one may keep its byte rates after the faults.
const ENTITIES: [Entity; 4] = [
    &[("user", Some(WORKER.user))],
    &[("user", Some(WORKER.user)), ("client-id", None)],
    &[("user", Some(GUEST))],
    &[("user", None)],
];

/// The pause before the final values are set again. A change that timed out during the faults can still take effect
/// after them, and would otherwise stay.
const REPEAT: Duration = Duration::from_secs(3);

/// A request that is repeated until it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    CreateTopic(&'static str),
    CreateFixedAcls,
    DeleteChangingAcls,
    CreateFinalAcls,
    SetFinalPassword,
    SetFinalQuotas,
}

/// A client that changes ACLs, passwords and quotas.
#[derive(Debug)]
pub struct SecurityAdmin {
    raw: Raw,
    own: SecurityOptions,
    /// The request in progress, if there is one, belongs to the first task.
    tasks: VecDeque<Task>,
    /// The API and the version of the request in progress.
    asked: Option<(ApiKey, i16)>,
    /// The changing ACLs that probably exist.
    acls: Vec<Acl>,
    has_set_final_values: bool,
    next: Instant,
    rng: SeededRng,
}

impl SecurityAdmin {
    /// Creates the administrator.
    #[must_use]
    pub fn new(options: &Options, own: SecurityOptions, rng: SeededRng) -> Self {
        let tasks = rules::SECURED_TOPICS.map(Task::CreateTopic).into_iter().chain([Task::CreateFixedAcls]).collect();
        let raw = Raw::of(ADMIN, options);
        Self { raw, own, tasks, asked: None, acls: Vec::new(), has_set_final_values: false, next: Instant::ZERO, rng }
    }

    fn ask<R: kafka_protocol::protocol::Request>(&mut self, cx: &Context<'_>, version: i16, request: &R) {
        self.asked = ApiKey::try_from(R::KEY).ok().map(|key| (key, version));
        self.raw.ask(cx.now, version, request);
    }

    fn begin(&mut self, cx: &mut Context<'_>, task: Task) {
        match task {
            Task::CreateTopic(name) => {
                let replicas = self.rng.between(cx.options.replicas_min(), cx.options.data_brokers() as u64);
                self.ask(cx, CREATE, &create(name, 1, replicas, &[]));
            }
            Task::CreateFixedAcls => self.ask(cx, ACLS, &create_acls(&rules::fixed(cx.options))),
            Task::DeleteChangingAcls => self.ask(cx, ACLS, &delete_acls(rules::changing())),
            Task::CreateFinalAcls => self.ask(cx, ACLS, &create_acls(&rules::last())),
            Task::SetFinalPassword => self.ask(cx, 0, &set_password(self.own.mechanism, Some(FINAL_PASSWORD))),
            Task::SetFinalQuotas => {
                let kept = self.own.byte_rate.filter(|_| self.own.keeps_quota).map(|lowest| 10 * lowest);
                let entry = |entity: Entity| {
                    let rate = kept.filter(|_| entity == ENTITIES[0]);
                    quota_entry(
                        entity,
                        &[(ProducerByteRate, rate), (ConsumerByteRate, rate), (RequestPercentage, None)],
                    )
                };
                self.ask(cx, 1, &AlterClientQuotasRequest::default().with_entries(ENTITIES.map(entry).into()));
            }
        }
    }

    /// Makes one random change. Its result does not matter, since the checkers read the brokers' images.
    fn change(&mut self, cx: &mut Context<'_>) {
        if self.rng.chance(50) {
            self.raw.move_to(self.rng.below(cx.options.cluster.brokers as u64));
        }
        match (self.rng.below(100), self.own.byte_rate) {
            (0..25, Some(lowest)) => {
                let key = self.rng.pick(&[ProducerByteRate, ConsumerByteRate, RequestPercentage]);
                let lowest = if key == RequestPercentage { 2 } else { lowest };
                let rate = Some(lowest * self.rng.pick(&[1, 1, 3, 20])).filter(|_| self.rng.chance(80));
                let entry = quota_entry(self.rng.pick(&ENTITIES), &[(key, rate)]);
                self.ask(cx, 1, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
            }
            (roll, _) if roll >= 88 || (roll >= 40 && cx.history.guest.password.is_none()) => {
                cx.history.guest.password = Some(self.rng.pick(&GUEST_PASSWORDS)).filter(|_| self.rng.chance(85));
                self.ask(cx, 0, &set_password(self.own.mechanism, cx.history.guest.password));
            }
            _ if self.rng.below(8) < self.acls.len() as u64 => {
                let at = usize::try_from(self.rng.below(self.acls.len() as u64)).unwrap_or(0);
                let acl = self.acls.swap_remove(at);
                self.ask(cx, ACLS, &delete_acls([acl].into_iter()));
            }
            _ => {
                let acls: Vec<Acl> = (0..self.rng.between(1, 3)).map(|_| rules::draw(&mut self.rng)).collect();
                self.ask(cx, ACLS, &create_acls(&acls));
                self.acls.extend(acls);
            }
        }
    }
}

/// Whether all items of a request have succeeded.
fn has_succeeded(api: (ApiKey, i16), mut body: Bytes) -> bool {
    let (key, version) = api;
    let codes: Vec<i16> = match ResponseKind::decode(key, &mut body, version) {
        Ok(ResponseKind::CreateTopics(all)) => all.topics.iter().map(|one| one.error_code).collect(),
        Ok(ResponseKind::CreateAcls(all)) => all.results.iter().map(|one| one.error_code).collect(),
        Ok(ResponseKind::DeleteAcls(all)) => all.filter_results.iter().map(|one| one.error_code).collect(),
        Ok(ResponseKind::AlterUserScramCredentials(all)) => all.results.iter().map(|one| one.error_code).collect(),
        Ok(ResponseKind::AlterClientQuotas(all)) => all.entries.iter().map(|one| one.error_code).collect(),
        _ => return false,
    };
    codes.into_iter().all(|code| matches!(ErrorCode::from_code(code), ErrorCode::None | ErrorCode::TopicAlreadyExists))
}

impl Client for SecurityAdmin {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.raw
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(reply) = self.raw.reply()
            && let Some(asked) = self.asked.take()
        {
            let done = matches!(reply, Reply::Body(body) if has_succeeded(asked, body.clone()));
            let longest = if self.tasks.is_empty() { self.own.change_ms } else { 20 };
            let mut pause = Duration::from_micros(1 + self.rng.below(1_000 * longest));
            if self.tasks.pop_front_if(|_| done) == Some(Task::SetFinalQuotas) {
                self.has_set_final_values = true;
                pause = REPEAT;
            }
            self.next = cx.now.instant.after(pause);
        }
        if self.asked.is_some() || self.next > cx.now.instant {
            return false;
        }
        if cx.calm && self.tasks.is_empty() {
            use Task::{CreateFinalAcls, DeleteChangingAcls, SetFinalPassword, SetFinalQuotas};
            self.tasks.extend([DeleteChangingAcls, CreateFinalAcls, SetFinalPassword, SetFinalQuotas]);
        }
        match self.tasks.front() {
            Some(task) => self.begin(cx, *task),
            None => self.change(cx),
        }
        true
    }

    fn wake(&self) -> Instant {
        if self.asked.is_some() { Instant::NEVER } else { self.next }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        (!self.has_set_final_values).then(|| format!("administrator of security: {:?}", self.tasks))
    }
}
