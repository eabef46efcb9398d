//! A simulated machine that runs one member.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use crate::member::peers::Kept;
use crate::member::{Batch, Member, Peers};
use crate::redis::Keyspace;
use crate::redis::keyspace::clock::FIRST_VERSION;
use leasekv::consensus::{Index, Members, RoleName, Time};
use leasekv::id::Id;
use leasekv::machine::clock::{Clock, TRUE_RATE_PPB, TimeOfDay};
use leasekv::machine::disk::{Disk, DiskFaults, Found, OldCopy};
use leasekv::stored::codec;

/// The maximum error of a clock's rate, in parts per billion.
const DRIFT_PPB: u64 = 900_000;

/// The seed for the hashes of keys.
pub(super) const KEYSPACE_SEED: u64 = 7;

/// A machine that runs one member.
pub(super) struct Node {
    pub(super) member: Option<Member>,
    pub(super) peers: Peers,
    /// The members to which the process opens connections.
    pub(super) linked: Vec<Id>,
    /// Whether the machine is out of use: it has not joined yet, was removed, or is lost.
    pub(super) is_off: bool,
    /// The number of voters, as this member last saw it. During a membership change, this is the smaller of the old and
    /// the new number.
    pub(super) voters: usize,
    /// Whether the member has ever been the only voter.
    pub(super) was_alone: bool,
    /// The durable part of the member's metadata, such as what it knows about its peers.
    pub(super) kept: Kept,
    /// Whether the member may send messages. It may not until its startup has been recorded on disk.
    pub(super) may_speak: bool,
    /// Whether the disk was emptied or replaced by an old copy. The other members must refuse this member then.
    pub(super) has_forgotten: bool,
    /// An old backup of the data directory: `(disk contents, the member's metadata)`.
    pub(super) copy: Option<(OldCopy<Batch>, Kept)>,
    /// A counter that increases whenever the member's process ends. Events scheduled under an older value are ignored.
    pub(super) life: u64,
    pub(super) clock: Clock,
    pub(super) day: TimeOfDay,
    pub(super) disk: Disk<Batch>,
    /// The time at which the simulated disk is next scheduled to run; `Duration::MAX` if it is idle.
    pub(super) disk_at: Duration,
    /// The last log index that the member found on disk at startup.
    restored: Index,
    /// Whether the member knows the cluster-wide time that is used for key expiry. Log entries carry this time, so a
    /// restarted member learns it from the first new entry.
    pub(super) knows_time: bool,
    /// The member's role, log format version and leader, as last printed.
    pub(super) told: (RoleName, u32, Option<Id>),
    /// The member's next wake-up: `(time, event ID)`.
    pub(super) alarm: (Duration, u64),
    pub(super) paused_until: Duration,
}

impl Node {
    pub(super) fn new(founders: Members, rng: &mut Xoshiro256PlusPlus) -> Node {
        let rates = TRUE_RATE_PPB - DRIFT_PPB..=TRUE_RATE_PPB + DRIFT_PPB;
        Node {
            member: None,
            linked: Vec::new(),
            is_off: false,
            voters: 0,
            was_alone: false,
            peers: start_peers(&founders, FIRST_VERSION, &Kept::new(), Time::ZERO),
            kept: Kept::new(),
            may_speak: false,
            has_forgotten: false,
            copy: None,
            life: 0,
            clock: Clock {
                start: Duration::from_millis(rng.random_range(0..10_000)),
                rate_ppb: rng.random_range(rates),
            },
            day: TimeOfDay {
                ahead_ms: wrong_by_ms(rng),
            },
            disk: Disk::new(founders, DiskFaults::default(), None, rng),
            disk_at: Duration::MAX,
            restored: Index::ZERO,
            knows_time: false,
            told: (RoleName::Follower, 0, None),
            alarm: (Duration::MAX, 0),
            paused_until: Duration::ZERO,
        }
    }

    /// Gives this machine's wall clock a new random offset from the true time.
    pub(super) fn set_day(&mut self, rng: &mut Xoshiro256PlusPlus) {
        self.day.ahead_ms = wrong_by_ms(rng);
    }

    /// Converts the simulation time `now` to a reading of this machine's monotonic clock.
    pub(super) fn now(&self, now: Duration) -> Time {
        self.clock.shows(now)
    }

    /// Submits the member's pending writes to the simulated disk.
    pub(super) fn store(&mut self, now: Duration, rng: &mut Xoshiro256PlusPlus) {
        let Some(member) = &mut self.member else {
            return;
        };
        let write = member.writes();
        let commit = codec::write_index(member.consensus().log().commit());
        let write = write.map(|write| (write, commit));
        if write.is_some() {
            self.disk.raise_format(member.disk_format());
            self.peers.note_write();
        }
        let snapshot = || member.snapshot_to_store();
        self.disk.take(now, write, snapshot, rng);
        let kept = self.peers.to_keep(self.clock.shows(now));
        if !kept.is_empty() {
            self.disk.keep(now, kept, rng);
        }
    }

    /// Called when the simulated disk has finished saving the member's metadata.
    pub(super) fn note_kept(&mut self, now: Duration, kept: &Kept) {
        self.kept.extend(kept.clone());
        self.peers.note_durable(self.clock.shows(now));
        self.may_speak = true;
    }

    pub(super) fn takes_part(&self, now: Duration) -> bool {
        self.member.is_some() && self.peers.takes_part(self.clock.shows(now))
    }

    /// The peers whose addresses the member knows.
    pub(super) fn wanted_links(&self) -> Vec<Id> {
        let has_address = |id: &Id| {
            self.linked.contains(id)
                || self
                    .member
                    .as_ref()
                    .is_some_and(|it| it.address(*id).is_some())
        };
        self.peers.ids().filter(has_address).collect()
    }

    /// Installs `member` as the process that runs on this machine.
    pub(super) fn begin(&mut self, member: Member, peers: Peers, kept: Kept) {
        self.kept = kept;
        self.restored = member.consensus().log().last_index();
        self.peers = peers;
        self.member = Some(member);
    }

    /// Whether this member would notice that `peer` was restored from an old backup, and reject it. `copy` is the
    /// metadata in that backup.
    ///
    /// Uses only what this member has on disk, so the result also holds after a power loss.
    pub(super) fn refuses(&self, peer: Id, copy: &Kept) -> bool {
        let start = |kept| {
            start_peers(
                &Members::new(Id::UNKNOWN, &[peer]),
                FIRST_VERSION,
                kept,
                Time::ZERO,
            )
        };
        let mut introduction = start(copy).introduction();
        introduction.state.has_log = true;
        let answer = start(&self.kept).greet(peer, Some(&introduction));
        answer.is_some_and(|answer| answer.refusal.is_some())
    }

    /// Records whether the member has seen a new log entry since startup. The timestamp in such an entry tells the
    /// member which time to use for key expiry.
    pub(super) fn note_time(&mut self) {
        if let Some(member) = &self.member {
            let consensus = member.consensus();
            let is_told = consensus.log().last_index() > self.restored;
            self.knows_time |= is_told && consensus.leader().is_some();
        }
    }

    /// Records how many voters the member currently sees, and whether it has ever been the only voter.
    pub(super) fn note_voters(&mut self) {
        if let Some(member) = &self.member {
            let (members, log) = (member.consensus().members(), member.consensus().log());
            let committed = log
                .configuration_at(log.commit())
                .map_or(usize::MAX, |it| it.voters().count());
            self.voters = members.voters().len().min(committed);
            self.was_alone |= members.votes_alone();
        }
    }

    /// Ends the member's process.
    pub(super) fn end(&mut self) {
        self.member = None;
        self.linked.clear();
        self.may_speak = false;
        self.knows_time = false;
        self.life += 1;
        self.alarm = (Duration::MAX, 0);
        self.paused_until = Duration::ZERO;
    }

    /// Recovers the member's state from its simulated disk, as at startup.
    pub(super) fn open(
        &mut self,
        now: Duration,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Found<Batch, Keyspace> {
        let store = Keyspace::new(KEYSPACE_SEED);
        self.disk.start(now, store, rng)
    }
}

/// Creates the `Peers` for a starting member. `kept` is the metadata found in its data directory.
pub(super) fn start_peers(members: &Members, version: u32, kept: &Kept, now: Time) -> Peers {
    Peers::start(members, members.own().to_string(), version, kept, now)
        .expect("it was written by a member")
}

/// Picks a random offset for a wall clock, in milliseconds: often small, sometimes hours.
fn wrong_by_ms(rng: &mut Xoshiro256PlusPlus) -> i64 {
    let most = [300, 300, 60_000, 5 * 3_600_000][rng.random_range(0..4)];
    rng.random_range(-most..=most)
}
