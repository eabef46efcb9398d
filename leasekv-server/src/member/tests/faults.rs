//! Random faults.

use std::time::Duration;

use rand::RngExt;

use super::world::{Event, World, id};
use leasekv::machine::disk::DiskFaults;

/// Durations of a sync in microseconds: on fast disks, on busy ones, and on nearly unusable ones.
const SYNCS: [u64; 8] = [
    300, 300, 1_000, 20_000, 80_000, 100_000, 1_000_000, 3_000_000,
];

impl World {
    /// Causes a random fault, and schedules the next one.
    pub(super) fn break_something(&mut self) {
        let at = match self.rng.random_bool(0.5) {
            true => self.leader(),
            false => self.any_machine(),
        };
        let for_a_while = Duration::from_millis(self.rng.random_range(1..1_500));
        match self.rng.random_range(0..11) {
            0 | 1 => self.crash_for(at, for_a_while),
            2 => {
                self.tell(|| "all lose power".to_owned());
                for at in 0..self.nodes.len() {
                    self.crash_for(at, for_a_while);
                }
            }
            3 => {
                self.tell(|| format!("{at} is cut off for {for_a_while:?}"));
                self.cut = self.number();
                let cut = self.cut;
                self.sides.fill(true);
                self.sides[at] = false;
                // A partition may also separate new members from the founding members.
                for new in self.founders..self.nodes.len() {
                    self.sides[new] &= self.rng.random_bool(0.7);
                }
                self.after(for_a_while, Event::Heals { cut });
                if self.rng.random() {
                    self.break_connections(at);
                }
            }
            4 => {
                self.tell(|| format!("{at} stands still for {for_a_while:?}"));
                // Never shorten a pause in progress: events already postponed to its end would be overtaken by newer
                // ones.
                let node = &mut self.nodes[at];
                node.paused_until = node.paused_until.max(self.now + for_a_while);
            }
            5 => {
                let sync = Duration::from_micros(SYNCS[self.rng.random_range(0..SYNCS.len())]);
                let disks = match self.rng.random_bool(0.3) {
                    true => 0..self.nodes.len(),
                    false => at..at + 1,
                };
                self.tell(|| format!("syncs take {sync:?} at {disks:?}"));
                for at in disks {
                    self.nodes[at].disk.slow_down(sync);
                }
            }
            6 => {
                let Self { nodes, rng, .. } = self;
                nodes[at].set_day(rng);
                let ahead_ms = self.nodes[at].day.ahead_ms;
                self.tell(|| format!("{at}'s time of day is {ahead_ms} ms ahead"));
            }
            7 => {
                let share = self.rng.random_range(0.0..0.1);
                self.tell(|| format!("{at}'s disk fails in {share:.3} of its syncs"));
                self.nodes[at].disk.set_faults(DiskFaults {
                    fail: share,
                    full: share,
                    ..DiskFaults::default()
                });
            }
            8 => {
                // The member will write more after its restart, so the copy becomes outdated.
                self.crash_for(at, for_a_while);
                let Self { nodes, rng, .. } = self;
                let node = &mut nodes[at];
                node.copy = Some((node.disk.copy(rng), node.kept.clone()));
                self.tell(|| format!("somebody copies {at}'s directory"));
            }
            9 => self.replace_directory(at, for_a_while),
            _ => {
                self.tell(|| format!("{at} resigns"));
                self.act(at, |member, now| member.resign(now));
            }
        }
        let next = Duration::from_millis(self.rng.random_range(50..1_500));
        self.after(next, Event::Fault);
        // Members that have handed over the leadership stop, as real ones do.
        for at in 0..self.nodes.len() {
            let member = self.nodes[at].member.as_ref();
            if member.is_some_and(|member| member.has_resigned()) {
                self.crash_for(at, for_a_while);
            }
        }
    }

    /// Replaces a member's directory by an old copy or an empty directory. Does nothing if half of the members or
    /// more would then have lost data.
    fn replace_directory(&mut self, at: usize, for_a_while: Duration) {
        let members = self.members();
        let others = self.nodes.iter().enumerate();
        let others = others.filter(|(other, node)| *other != at && node.has_forgotten);
        // Use the smallest number of voters known to any voter, because that configuration may still take effect.
        let voters = members.voters().iter().map(|id| self.node(*id).voters);
        let voters = voters.fold(members.voters().len(), usize::min);
        if 2 * (others.count() + 1) >= voters || !members.is_voter(id(at)) {
            return;
        }
        self.cancel_goals();
        self.crash_for(at, for_a_while);
        // The old copy is used only if all other members will refuse it. They may accept a very recent copy, because
        // they store each peer's write progress with a delay.
        let copy = self.nodes[at].copy.take();
        let mut others = members.peers().iter().filter(|other| **other != id(at));
        let copy = copy.filter(|(_, kept)| others.all(|it| self.node(*it).refuses(id(at), kept)));
        // Do not use a copy that may list this member as the only voter: it would serve even if the others refuse it.
        let copy = copy.filter(|_| !self.nodes[at].was_alone);
        let is_empty = copy.is_none();
        self.tell(|| format!("{at}'s directory is replaced; by an empty one: {is_empty}"));
        let Self { nodes, rng, .. } = self;
        nodes[at].has_forgotten = true;
        match copy {
            Some((copy, _)) => nodes[at].disk.put_back(copy),
            // With `--join`, an empty directory gets a new ID, so the old ID never returns.
            None if at >= self.founders || self.founders == 1 => self.switch_off(at),
            None => nodes[at].disk.wipe(rng),
        }
    }

    pub(super) fn crash_for(&mut self, at: usize, down: Duration) {
        if self.nodes[at].member.is_some() {
            self.crash(at);
            let life = self.nodes[at].life;
            self.after(down, Event::Starts { at, life });
        }
    }

    /// Returns the leader, or a random member if there is none.
    pub(super) fn leader(&mut self) -> usize {
        let leads = |node: &super::node::Node| {
            let member = node.member.as_ref();
            member.is_some_and(|member| member.consensus().leads())
        };
        let leader = self.nodes.iter().position(leads);
        leader.unwrap_or(self.any_machine())
    }

    /// Returns a random machine that is in use.
    fn any_machine(&mut self) -> usize {
        let used: Vec<usize> = (0..self.nodes.len())
            .filter(|at| !self.nodes[*at].is_off)
            .collect();
        used[self.rng.random_range(0..used.len())]
    }
}
