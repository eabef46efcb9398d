//! Decides whether a cluster never recovered from a fault, in a run that is correct by the course's rules.
//!
//! Such a run has the cause `no_recovery`, which can cost points. So it must have it whatever else went wrong, and only
//! if correct replicas could have gone on.

use std::collections::BTreeSet;
use std::time::Duration;

use super::causes::{CauseKind, Diagnosis, Finding, RuleInput, plural, seconds};
use crate::fault::{FaultKind, Partition};
use crate::protocol::message::Op;
use crate::record::timeline::Fault;
use leasekv::id::Id;

/// The beginning of the cause's text.
pub(crate) const DID_NOT_RECOVER: &str = "the cluster did not recover";
/// The time that a majority needs at least, to elect a leader.
const ELECTION: Duration = Duration::from_secs(1);
/// After the last fault, this many puts must have waited for `PATIENCE` to show a standstill.
const MIN_PUTS: usize = 3;
const PATIENCE: Duration = Duration::from_secs(2);

/// The faults that are in effect.
#[derive(Default)]
struct Damage<'a> {
    down: BTreeSet<Id>,
    paused: BTreeSet<Id>,
    partition: Option<&'a Partition>,
    is_cut: bool,
}

impl<'a> Damage<'a> {
    fn note(&mut self, fault: &'a FaultKind) {
        match fault {
            FaultKind::Kill { replica, .. } | FaultKind::Died { replica } => {
                self.paused.remove(replica);
                self.down.insert(*replica);
            }
            FaultKind::Start { replica, .. } => _ = self.down.remove(replica),
            FaultKind::Pause { replica } => _ = self.paused.insert(*replica),
            FaultKind::Resume { replica } => _ = self.paused.remove(replica),
            FaultKind::Split(partition) => self.partition = Some(partition),
            FaultKind::Cut { .. } => self.is_cut = true,
            FaultKind::Heal => (self.partition, self.is_cut) = (None, false),
        }
    }

    /// Whether a majority runs on one side of the network.
    fn leaves_majority(&self, replicas: usize) -> bool {
        let runs = |id: &&Id| !self.down.contains(id) && !self.paused.contains(id);
        match self.partition {
            Some(partition) => partition.sides.iter().any(|side| side.iter().filter(runs).count() > replicas / 2),
            None => replicas.saturating_sub(self.down.union(&self.paused).count()) > replicas / 2,
        }
    }

    /// Whether clients may wait for a living replica that cannot reach the others.
    fn can_trap_clients(&self) -> bool {
        self.partition.is_some() || self.is_cut || !self.paused.is_empty()
    }
}

/// Adds the cause `no_recovery` to `causes` if it is missing, and removes it if the replicas had no chance.
pub(super) fn review(input: &RuleInput<'_>, faults: &[Fault], causes: &mut Vec<Diagnosis>) {
    let (replicas, last_put) = (input.config.replicas, input.observed.last_put.unwrap_or_default());
    let (mut damage, mut chance) = (Damage::default(), Duration::ZERO);
    for (position, fault) in faults.iter().enumerate() {
        damage.note(&fault.kind);
        let until = faults.get(position + 1).map_or(input.duration, |next| next.time);
        if fault.time >= last_put && damage.leaves_majority(replicas) {
            chance += until.saturating_sub(fault.time);
        }
    }
    if chance < ELECTION {
        causes.retain(|cause| cause.kind != CauseKind::NoRecovery);
    } else if causes.iter().all(|cause| cause.kind != CauseKind::NoRecovery)
        && damage.leaves_majority(replicas)
        && !damage.can_trap_clients()
        && let Some(cause) = faults.last().and_then(|fault| standstill_after(input, fault))
    {
        let first_hint = causes.iter().position(|cause| cause.hint).unwrap_or(causes.len());
        causes.insert(first_hint, cause);
    }
}

fn standstill_after(input: &RuleInput<'_>, fault: &Fault) -> Option<Diagnosis> {
    let observed = input.observed;
    let last_put = observed.last_put.filter(|time| *time <= fault.time && input.config.faults.client_drops == 0.0)?;
    let puts: BTreeSet<(u32, Duration)> = match &observed.exchange {
        Some(it) => it.requests.iter().filter(|it| it.op == Op::Put).map(|it| (it.number, it.time)).collect(),
        None => observed.unanswered.iter().filter(|it| it.op == Op::Put).map(|it| (it.request, it.time)).collect(),
    };
    let waited = puts.iter().filter(|(_, time)| fault.time < *time && *time + PATIENCE <= input.duration).count();
    (waited >= MIN_PUTS).then(|| {
        let text = format!(
            "{DID_NOT_RECOVER}: no put was acknowledged after {}, although a majority could communicate from {} to the \
             end, and clients made at least {} in that time",
            seconds(last_put),
            seconds(fault.time),
            plural(waited as u64, "put"),
        );
        let evidence = Finding::at(fault.time, None, None, format!("the bench {}", fault.text));
        Diagnosis::new(CauseKind::NoRecovery, text).with_evidence(std::iter::once(evidence), 0)
    })
}
