//! Random transactions against a model of a coordinator and one partition, with lost requests, lost responses and
//! errors. The committed records must be exactly those of the transactions that the producer reports as committed.

use m::add_partitions_to_txn_response::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult};

use super::*;
use crate::config::TransactionConfig;

#[derive(Default)]
struct Model {
    epoch: i16,
    is_open: bool,
    /// Whether the last transaction was committed.
    outcome: Option<bool>,
    next_sequence: i32,
    pending: Vec<String>,
    committed: Vec<String>,
}

impl Model {
    fn handle(&mut self, sent: &Sent) -> ResponseKind {
        match &sent.request {
            RequestKind::InitProducerId(request) => {
                assert!(!self.is_open, "a new epoch is requested only after the abort");
                if request.producer_epoch == self.epoch {
                    self.epoch += 1;
                    self.next_sequence = 0;
                    self.outcome = None;
                }
                let response = InitProducerIdResponse::default().with_producer_id(7.into());
                ResponseKind::InitProducerId(response.with_producer_epoch(self.epoch))
            }
            RequestKind::AddPartitionsToTxn(request) => {
                assert_eq!(request.v3_and_below_producer_epoch, self.epoch);
                self.is_open = true;
                let rows = vec![AddPartitionsToTxnPartitionResult::default()];
                let topics = vec![AddPartitionsToTxnTopicResult::default().with_results_by_partition(rows)];
                let response = m::AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics);
                ResponseKind::AddPartitionsToTxn(response)
            }
            RequestKind::EndTxn(request) => ResponseKind::EndTxn(self.end(request, sent.version >= 5)),
            _ => reply(sent, self.append(sent), 0),
        }
    }

    fn append(&mut self, sent: &Sent) -> ErrorCode {
        let (_, epoch, sequence) = stamps(sent)[0];
        assert!(epoch == self.epoch && (self.is_open || sent.version >= 12), "a batch outside of its transaction");
        self.is_open = true;
        if sequence == self.next_sequence {
            self.next_sequence += values(sent).len() as i32;
            self.pending.extend(values(sent));
        }
        if sequence < self.next_sequence { ErrorCode::None } else { ErrorCode::OutOfOrderSequenceNumber }
    }

    fn end(&mut self, request: &m::EndTxnRequest, is_v2: bool) -> m::EndTxnResponse {
        let is_retry = if is_v2 { request.producer_epoch + 1 == self.epoch } else { !self.is_open };
        if is_retry && self.outcome != Some(request.committed) {
            return m::EndTxnResponse::default().with_error_code(ErrorCode::InvalidTxnState.code());
        }
        if !is_retry {
            let pending = std::mem::take(&mut self.pending);
            self.committed.extend(pending.into_iter().filter(|_| request.committed));
            self.is_open = false;
            self.outcome = Some(request.committed);
            if is_v2 {
                self.epoch += 1;
                self.next_sequence = 0;
            }
        }
        let (id, epoch) = if is_v2 { (7, self.epoch) } else { (-1, -1) };
        m::EndTxnResponse::default().with_producer_id(id.into()).with_producer_epoch(epoch)
    }

    /// Handles, refuses or loses the oldest request.
    fn serve(&mut self, net: &mut Net, core: &mut ProducerCore, random: &mut Random) {
        let Some(sent) = net.sent.pop_front() else { return };
        let codes = [ErrorCode::NotEnoughReplicas, ErrorCode::ConcurrentTransactions, ErrorCode::TransactionAbortable];
        match (random.below(12), &sent.request) {
            (0, _) => net.cut(core, sent.connection),
            (1, _) => {
                self.handle(&sent);
                net.cut(core, sent.connection);
            }
            (2, RequestKind::Produce(_)) => net.answer(core, &sent, reply(&sent, codes[random.below(3)], -1)),
            _ => net.answer(core, &sent, self.handle(&sent)),
        }
    }
}

/// Returns the number of committed records.
fn walk(seed: u64) -> usize {
    let mut random = Random::new(seed);
    let mut model = Model::default();
    let mut net = Net::new(&[("t", &[(2, 1)])]);
    net.transaction_version = 1 + (seed % 2) as i16;
    let mut core =
        ProducerCore::transactional(config(), TransactionConfig::new("g"), Random::new(seed)).expect("valid");
    core.init_transactions().expect("usable");
    let mut written = Vec::new();
    let mut expected = Vec::new();
    for step in 0..400 {
        match (core.transaction_state(), random.below(8)) {
            (TransactionState::Ready, _) => {
                expected.append(&mut written);
                assert!(model.committed == expected && !model.is_open, "seed {seed}, step {step}");
                core.begin_transaction().expect("ready");
            }
            (TransactionState::Open, 0) => core.commit_transaction().expect("open"),
            (TransactionState::Open, 1) | (TransactionState::MustAbort(_), 0..4) => {
                written.clear();
                core.abort_transaction().expect("open");
            }
            (TransactionState::Open, _) => {
                let appended = core.append(net.now, &ProducerRecord::to("t").value(step.to_string())).expect("open");
                written.extend(appended.map(|_| step.to_string()));
            }
            (TransactionState::Failed(error), _) => panic!("seed {seed}, step {step}: {error}"),
            _ => {}
        }
        net.pass(&mut core, random.delay_below(60 * MILLI));
        if random.below(3) > 0 {
            model.serve(&mut net, &mut core, &mut random);
        }
    }
    expected.len()
}

#[test]
fn the_reported_outcome_of_each_transaction_matches_the_log() {
    assert!((0..30).map(walk).sum::<usize>() > 300, "the walks commit too little to show anything");
}
