//! The operator links the clusters, and runs its commands during the faults. Each runs on a broker, and dies with it.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use millrace_host::Clock as _;
use millrace_metadata::adoption::Promotion;
use millrace_mirror::error::{Error, Result};
use millrace_mirror::job::{self, Job, Kind, Progress};
use millrace_mirror::plan;
use millrace_mirror::promotion::{self, PromotionOrder};
use millrace_mirror::readiness::{self, Condition, FailedCondition};

use super::host::TIMING;
use super::told::Told;
use crate::coverage::Case;
use crate::options::AdoptionOptions;
use crate::workload::BOOTSTRAP;
use crate::world::carry::{self, JOBS, Workers};
use crate::world::host::{Host, run};
use crate::world::line::{Line, Way};
use crate::world::machine::Machine;
use crate::world::tasks::{Handle, Owner};
use crate::world::{Phase, World};

/// The operator cancels a job after this time.
const JOB_TIME: Duration = Duration::from_secs(4);

/// The conditions that the operator waives once a command has named them.
const WAIVABLE: [Condition; 4] =
    [Condition::Gaps, Condition::LostTransactions, Condition::OpenTransactions, Condition::Stray];

impl World {
    pub(super) fn start_operator(&self, own: AdoptionOptions) {
        let handle = &self.tasks.handle;
        handle.spawn(Owner::Run("the operator"), operate(handle.clone(), own, 1_000 * self.options.safety_ms));
    }

    /// Notes what the promotion must have carried of the queue. A forced one promises nothing.
    fn promote_book(&mut self) -> Option<()> {
        let promotion = self.newest.as_deref()?.topic(JOBS)?.adopted.as_ref()?.promotion;
        let began = self.adoption.checked_at.filter(|_| promotion == Some(Promotion::Checked))?;
        self.book.replace_with(|book| book.carried(began));
        Some(())
    }

    pub(super) fn is_promoted(&self) -> bool {
        let mut topics = self.newest.iter().flat_map(|image| image.topics());
        topics.any(|topic| topic.adopted.is_some() && !topic.is_mirror())
    }
}

async fn operate(handle: Handle, own: AdoptionOptions, safety: u64) {
    handle.until(|world| world.members().all(Machine::is_ready)).await;
    handle.until(|world| world.adoption.source.cluster.iter().all(|source| source.phase != Phase::Setup)).await;
    if own.has_queue {
        carry::set_up(&handle, Way::Source).await;
    }
    while run(&handle, async move |host: &Host| link(host, own.has_queue).await).await.is_none() {
        handle.sleep(200_000).await;
    }
    handle.until(|world| world.phase != Phase::Setup).await;
    handle.act(move |world| world.start_applications(own));
    handle.spawn(Owner::Run("the operator that checks"), check(Operator::new(&handle), safety));
    let Some(kind) = own.promotion else { return };
    if own.has_queue {
        let _workers = Workers::start(&handle, Way::Source, false).await;
        carry::send_jobs(&handle, Way::Source, false).await;
        handle.pause(400_000).await;
    } else {
        handle.sleep(safety / 4).await;
        handle.pause(safety / 2).await;
    }
    if kind == Promotion::Forced && !own.aims {
        handle.act(|world| world.adoption.is_cut_off = world.rng.chance(50));
    }
    let has_rival = own.fences && kind == Promotion::Checked && handle.with(|world| world.rng.chance(30)).await;
    if has_rival {
        let mut rival = Operator::new(&handle);
        handle.spawn(Owner::Run("the rival"), async move { _ = rival.promote(kind, true, false).await });
    }
    let mut operator = Operator::new(&handle);
    if kind == Promotion::Checked && !own.has_queue && super::sink::start(&handle).await {
        operator.waived.push(Condition::OpenTransactions);
    }
    operator.promote_at_last(kind, own.fences, !has_rival).await;
    if own.has_queue && handle.with(World::promote_book).await.is_some() {
        carry::resume(&handle).await;
        let _workers = Workers::start(&handle, Way::Here, true).await;
        carry::finish(&handle).await;
    }
    operator.leave().await;
}

async fn link(host: &Host, has_queue: bool) -> Result<plan::Plan> {
    let topics = if has_queue { "table|payments|.*jobs" } else { "table|payments" };
    plan::start(&host.connect().await, host, "source", &[BOOTSTRAP.to_owned()], topics.into()).await
}

async fn check(mut operator: Operator, safety: u64) {
    operator.handle.pause(safety).await;
    if operator.handle.with(|world| world.rng.chance(50)).await {
        let wait = async |host: &Host, waived: &[Condition]| {
            let unmet = readiness::level(&host.connect().await, host, TIMING, waived).await?;
            if unmet.iter().any(FailedCondition::blocks) { Err(Error::Refused(Vec::new())) } else { Ok((unmet, ())) }
        };
        if let Some(Ok((told, ()))) = operator.command("status --wait", wait).await {
            operator.handle.act(move |world| world.check_waited(&told));
        }
    } else {
        operator.job(Kind::Verify).await;
    }
}

struct Operator {
    handle: Handle,
    waived: Vec<Condition>,
}

impl Operator {
    fn new(handle: &Handle) -> Self {
        Self { handle: handle.clone(), waived: Vec::new() }
    }

    /// Runs a command on any broker. Returns `None` if that broker dies.
    async fn command<T: 'static>(
        &mut self,
        command: &'static str,
        work: impl AsyncFnOnce(&Host, &[Condition]) -> Result<(Vec<FailedCondition>, T)> + 'static,
    ) -> Option<Result<(Told, T)>> {
        let began = self.handle.with(|world| world.before_command()).await;
        let waived = self.waived.clone();
        let noted = async move |host: &Host| {
            let result = work(host, &waived).await;
            host.note(format!("{command}: {:?}", result.as_ref().map(|(unmet, _)| unmet)));
            Ok::<_, Infallible>(result)
        };
        let result = run(&self.handle, noted).await?;
        let refusal = result.as_ref().err().map(Error::to_string).unwrap_or_default();
        self.waived.extend(WAIVABLE.into_iter().filter(|one| refusal.contains(&format!("[{}]", one.name()))));
        Some(result.map(|(unmet, more)| (Told { command, began, unmet }, more)))
    }

    async fn promote_at_last(&mut self, mut kind: Promotion, fence: bool, is_alone: bool) {
        while !self.handle.with(|world| world.is_promoted()).await && !self.promote(kind, fence, is_alone).await {
            self.handle.act(|world| world.history.coverage.count(Case::FailedPromotion, true));
            if self.handle.with(|world| world.reports(0).values().any(|report| report.stop.is_some())).await {
                kind = Promotion::Forced;
            }
            self.handle.sleep(100_000).await;
        }
    }

    async fn promote(&mut self, kind: Promotion, fence: bool, is_alone: bool) -> bool {
        let may_abort = kind == Promotion::Forced || self.waived.contains(&Condition::LostTransactions);
        self.handle.act(move |world| world.adoption.may_abort |= may_abort);
        let promote = async move |host: &Host, waived: &[Condition]| {
            let had_mirrors = host.directory.image().topics().any(|topic| topic.is_mirror());
            let promoted = match kind {
                Promotion::Checked => {
                    promotion::promote(
                        &host.connect().await,
                        host,
                        TIMING,
                        PromotionOrder { topics: None, fence, waived },
                    )
                    .await?
                }
                Promotion::Forced => promotion::force(host, TIMING, None).await?,
            };
            Ok((promoted.unmet.clone(), (promoted, had_mirrors)))
        };
        match self.command("promote", promote).await {
            Some(Ok((told, (promoted, had_mirrors)))) => {
                self.handle.act(move |world| {
                    world.check_cuts(&promoted);
                    if had_mirrors {
                        world.check_promoted(&told, fence && kind == Promotion::Checked);
                    }
                });
                return true;
            }
            Some(Err(error @ Error::Refused(_))) if is_alone && !error.to_string().contains("may still stand") => {
                self.handle.act(|world| {
                    if !world.is_promoted() {
                        world.check_unfenced()
                    }
                });
            }
            _ => {}
        }
        false
    }

    /// Verifies, goes back to a scripted source, and ends the link, each in some runs and with a second try.
    async fn leave(&mut self) {
        let draw = |world: &mut World| {
            [30, if world.adoption.source.cluster.is_some() { 0 } else { 50 }, 50]
                .map(|percent| world.rng.chance(percent))
        };
        let [verifies, returns, ends] = self.handle.with(draw).await;
        self.handle.pause(600_000).await;
        for (kind, is_drawn) in [(Kind::Verify, verifies), (Kind::Return, returns)] {
            self.handle.act(move |world| world.adoption.is_returning = is_drawn && kind == Kind::Return);
            _ = is_drawn && (self.job(kind).await || self.job(kind).await);
            self.handle.act(|world| world.adoption.is_returning = false);
        }
        for _ in (0..2).filter(|_| ends) {
            let end = async |host: &Host, waived: &[Condition]| {
                Ok((promotion::end(&host.connect().await, host, TIMING, false, waived).await?, ()))
            };
            if let Some(Ok((told, ()))) = self.command("end", end).await {
                return self.handle.act(move |world| world.check_ended(&told));
            }
        }
    }

    async fn job(&mut self, kind: Kind) -> bool {
        self.handle.act(move |world| world.adoption.is_fenced &= kind == Kind::Verify);
        let work = async move |host: &Host, waived: &[Condition]| {
            let source = host.connect().await;
            let ours = Line::open(&host.handle, Way::Here).await;
            let steps = RefCell::new(Vec::new());
            let progress = &|step| steps.borrow_mut().push(step);
            let job = Job { source: &source, ours: &ours, here: host, progress, timing: TIMING, waived };
            let mut running = if kind == Kind::Verify { job::verify(job, None) } else { job::give_back(job, None) };
            let mut cancel = pin!(host.sleep(JOB_TIME));
            poll_fn(|cx| match running.as_mut().poll(cx) {
                Poll::Pending => cancel.as_mut().poll(cx).map(|()| Err(Error::Refused(Vec::new()))),
                done => done,
            })
            .await?;
            let steps = steps.take();
            let unmet =
                steps.iter().filter_map(|step| if let Progress::Unmet(one) = step { Some(one.clone()) } else { None });
            Ok((unmet.collect(), steps))
        };
        let Some(Ok((told, steps))) = self.command(if kind == Kind::Verify { "verify" } else { "return" }, work).await
        else {
            return false;
        };
        self.handle.act(move |world| {
            if kind == Kind::Verify { world.check_verified(&told, &steps) } else { world.check_returned(&told) }
        });
        true
    }
}
