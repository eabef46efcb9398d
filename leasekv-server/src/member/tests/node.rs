//! A simulated machine that runs one member.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::links::Links;
use super::standalone::Port;
use crate::member::peers::Metadata;
use crate::member::{Batch, Member, Peers};
use crate::redis::Keyspace;
use crate::redis::keyspace::clock::FIRST_VERSION;
use leasekv::consensus::{Index, Members, RoleName, Time};
use leasekv::id::Id;
use leasekv::machine::clock::{Clock, TRUE_RATE_PPB, TimeOfDay};
use leasekv::machine::disk::{Disk, DiskFaults, OldCopy, StartOutcome};
use leasekv::stored::codec;

/// The maximum error of a clock's rate, in parts per billion.
const DRIFT_PPB: u64 = 900_000;

/// The seed for the hashes of keys.
pub(super) const KEYSPACE_SEED: u64 = 7;

/// A machine that runs one member.
pub(super) struct Node {
    pub(super) member: Option<Member>,
    pub(super) peers: Peers,
    pub(super) links: Links,
    pub(super) port: Port,
    /// Whether the machine is out of use: it has not joined yet, was removed, or is lost.
    pub(super) is_off: bool,
    /// The number of voters, as this member last saw it. During a membership change, this is the smaller of the old and
    /// the new number.
    pub(super) voter_count: usize,
    /// Whether the member has ever been the only voter.
    pub(super) was_sole_voter: bool,
    /// The durable part of the member's metadata, such as what it knows about its peers.
    pub(super) metadata: Metadata,
    /// Whether the member may send messages. It may not until its startup has been recorded on disk.
    pub(super) may_send: bool,
    /// Whether the disk was emptied or replaced by an old copy. The other members must refuse this member then.
    pub(super) has_lost_data: bool,
    /// An old backup of the data directory: `(disk contents, the member's metadata)`.
    pub(super) backup: Option<(OldCopy<Batch>, Metadata)>,
    /// A counter that increases whenever the member's process ends. Events scheduled under an older value are ignored.
    pub(super) life: u64,
    pub(super) clock: Clock,
    pub(super) wall_clock: TimeOfDay,
    pub(super) disk: Disk<Batch>,
    /// The time of the disk event that is already scheduled, such as the end of a sync; `Duration::MAX` if there is
    /// none.
    pub(super) disk_at: Duration,
    /// The last log index that the member found on disk at startup.
    restored_index: Index,
    /// Whether the member knows the cluster-wide time that is used for key expiry. Log entries carry this time, so a
    /// restarted member learns it from the first new entry.
    pub(super) knows_time: bool,
    /// The member's role, log format version and leader, as last printed.
    pub(super) last_logged: (RoleName, u32, Option<Id>),
    /// The member's next wake-up: `(time, event ID)`.
    pub(super) alarm: (Duration, u64),
    pub(super) paused_until: Duration,
    /// The time of the member's last step.
    pub(super) stepped_at: Duration,
}

impl Node {
    pub(super) fn new(initial_members: Members, rng: &mut Xoshiro256PlusPlus) -> Node {
        let rates = TRUE_RATE_PPB - DRIFT_PPB..=TRUE_RATE_PPB + DRIFT_PPB;
        Node {
            member: None,
            links: Links::default(),
            port: Port::default(),
            is_off: false,
            voter_count: 0,
            was_sole_voter: false,
            peers: start_peers(&initial_members, FIRST_VERSION, &Metadata::new(), Time::ZERO),
            metadata: Metadata::new(),
            may_send: false,
            has_lost_data: false,
            backup: None,
            life: 0,
            clock: Clock {
                start: Duration::from_millis(rng.random_range(0..10_000)),
                rate_ppb: rng.random_range(rates),
            },
            wall_clock: TimeOfDay { ahead_ms: random_offset_ms(rng) },
            disk: Disk::new(initial_members, DiskFaults::default(), None, rng),
            disk_at: Duration::MAX,
            restored_index: Index::ZERO,
            knows_time: false,
            last_logged: (RoleName::Follower, 0, None),
            alarm: (Duration::MAX, 0),
            paused_until: Duration::ZERO,
            stepped_at: Duration::ZERO,
        }
    }

    /// Gives this machine's wall clock a new random offset from the true time.
    pub(super) fn skew_wall_clock(&mut self, rng: &mut Xoshiro256PlusPlus) {
        self.wall_clock.ahead_ms = random_offset_ms(rng);
    }

    /// Converts the simulation time `now` to a reading of this machine's monotonic clock.
    pub(super) fn now(&self, now: Duration) -> Time {
        self.clock.read(now)
    }

    /// Submits the member's pending writes to the simulated disk.
    pub(super) fn store(&mut self, now: Duration, rng: &mut Xoshiro256PlusPlus) {
        let Some(member) = &mut self.member else {
            return;
        };
        let write = member.take_write();
        let commit = codec::write_index(member.consensus().log().commit_index());
        let write = write.map(|write| (write, commit));
        if write.is_some() {
            self.disk.raise_format(member.disk_format());
            self.peers.note_write();
        }
        // Store a snapshot only now and then, so that the leader often has none when a follower needs one.
        let consensus = member.consensus();
        let is_due = consensus.log().base().index > consensus.snapshot_last().index
            && consensus.log().commit_index().0.is_multiple_of(16);
        let snapshot = || match is_due {
            true => member.take_snapshot(),
            false => member.snapshot_to_store(),
        };
        self.disk.submit(now, write, snapshot, rng);
        let kept = self.peers.take_metadata_to_save(self.clock.read(now));
        if !kept.is_empty() {
            self.disk.store_metadata(now, kept, rng);
        }
    }

    /// Called when the simulated disk has finished saving the member's metadata.
    pub(super) fn note_metadata_durable(&mut self, now: Duration, metadata: &Metadata) {
        self.metadata.extend(metadata.clone());
        self.peers.note_durable(self.clock.read(now));
        self.may_send = true;
    }

    pub(super) fn takes_part(&self, now: Duration) -> bool {
        self.member.is_some() && self.peers.takes_part(self.clock.read(now))
    }

    /// Installs `member` as the process that runs on this machine.
    pub(super) fn start_process(&mut self, member: Member, peers: Peers, metadata: Metadata) {
        self.metadata = metadata;
        self.restored_index = member.consensus().log().last_index();
        self.peers = peers;
        self.member = Some(member);
    }

    /// Whether this member would notice that `peer` was restored from an old backup, and reject it. `copy` is the
    /// metadata in that backup.
    ///
    /// Uses only what this member has on disk, so the result also holds after a power loss.
    pub(super) fn refuses(&self, peer: Id, copy: &Metadata) -> bool {
        let start = |metadata| start_peers(&Members::new(Id::UNKNOWN, &[peer]), FIRST_VERSION, metadata, Time::ZERO);
        let mut introduction = start(copy).handshake();
        introduction.state.has_log = true;
        let answer = start(&self.metadata).receive_handshake(peer, Some(&introduction));
        answer.is_some_and(|answer| answer.refusal.is_some())
    }

    /// Records whether the member has seen a new log entry since startup. The timestamp in such an entry tells the
    /// member which time to use for key expiry.
    pub(super) fn note_time(&mut self) {
        if let Some(member) = &self.member {
            let consensus = member.consensus();
            let has_new_entry = consensus.log().last_index() > self.restored_index;
            self.knows_time |= has_new_entry && consensus.leader().is_some();
        }
    }

    /// Records how many voters the member currently sees, and whether it has ever been the only voter.
    pub(super) fn note_voters(&mut self) {
        if let Some(member) = &self.member {
            let (members, log) = (member.consensus().members(), member.consensus().log());
            let committed = log.configuration_at(log.commit_index()).map_or(usize::MAX, |it| it.voters().count());
            self.voter_count = members.voters().len().min(committed);
            self.was_sole_voter |= members.is_sole_voter();
        }
    }

    /// Ends the member's process.
    pub(super) fn end_process(&mut self) {
        self.member = None;
        self.links = Links::default();
        self.port = Port::default();
        self.may_send = false;
        self.knows_time = false;
        self.life += 1;
        self.alarm = (Duration::MAX, 0);
        self.paused_until = Duration::ZERO;
    }

    /// Recovers the member's state from its simulated disk, as at startup.
    pub(super) fn recover(&mut self, now: Duration, rng: &mut Xoshiro256PlusPlus) -> StartOutcome<Batch, Keyspace> {
        let store = Keyspace::new(KEYSPACE_SEED);
        self.disk.start(now, store, rng)
    }
}

/// Creates the `Peers` for a starting member. `metadata` is the metadata found in its data directory.
pub(super) fn start_peers(members: &Members, version: u32, metadata: &Metadata, now: Time) -> Peers {
    Peers::start(members, members.own_id().to_string(), version, metadata, now).expect("it was written by a member")
}

/// Picks a random offset for a wall clock, in milliseconds: often small, sometimes hours.
fn random_offset_ms(rng: &mut Xoshiro256PlusPlus) -> i64 {
    let most = [300, 300, 60_000, 5 * 3_600_000][rng.random_range(0..4)];
    rng.random_range(-most..=most)
}
