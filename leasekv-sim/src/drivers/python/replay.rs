//! Decides how far a failed run is replayed with its variables watched, and whether the replay counts.

use std::time::Duration;

use super::recorder::Recorder;
use crate::record::sight::{Gap, Replica, Sight};
use crate::verdict::causes::{CauseKind, Diagnosis};
use crate::verdict::report::Report;

/// The replay goes on for this long after a failure that has a moment.
const AFTER_FAILURE: Duration = Duration::from_millis(100);
/// A failure that lasts is watched for this long, or to the end of the run if that is at most [`REST`] later.
const LASTING: Duration = Duration::from_secs(4);
const REST: Duration = Duration::from_secs(5);
/// Conditions are probed from this long before the first evidence on, because that takes a third of a replay's time.
const BEFORE_EVIDENCE: Duration = Duration::from_secs(3);
/// It is watched for fewer seconds if the replicas send more messages than this, but at least for [`LEAST`].
const LASTING_SENDS: usize = 2_000;
const LEAST: Duration = Duration::from_secs(2);
/// The replay of such a failure ends after so many sends, however little time they take.
const MAX_LASTING_SENDS: usize = 10_000;
/// If the replicas fall silent, those count from the end of that silence, unless more than so many come before it.
const MAX_SENDS_IN_SILENCE: usize = 30_000;
/// Below these limits, so many messages between replicas are watched.
const LEAST_PEER_SENDS: usize = 30;
/// The replicas may use this much processor time in a replay, and [`SLOWDOWN`] times that of the first play.
const BASE_TIME: Duration = Duration::from_secs(15);
const SLOWDOWN: u32 = 5;
const MAX_TIME: Duration = Duration::from_secs(120);
/// The most bytes of notes in a replay.
const MAX_BYTES: usize = 48 << 20;

/// Follows a watched replay.
#[derive(Debug)]
pub(super) struct Replay<'s> {
    first: &'s Sight,
    /// Nothing that happens from this time on is played.
    pub until: Duration,
    pub probes_from: Duration,
    max_time: Duration,
    bytes: usize,
    /// For each replica, how many sends and reads have been compared with the first play's.
    compared: Vec<(usize, usize)>,
    /// Why the replay has ended early.
    pub gap: Option<Gap>,
}

/// Up to when a failed run is watched.
pub(super) fn end(report: &Report, cause: Option<&Diagnosis>, sight: &Sight) -> Duration {
    let Some(cause) = cause else { return Duration::MAX };
    let (seen, incorrect) = (cause.seen_ns().map(Duration::from_nanos), report.timeline.incorrect().next());
    let wrong_value = report.observed.wrong_value.as_ref().map(|it| it.time);
    let moment = match cause.kind {
        CauseKind::Crash | CauseKind::CrashAtStart => seen,
        CauseKind::Incorrect => seen.or(incorrect.map(|it| it.0)),
        CauseKind::NotLinearizable => seen.max(wrong_value),
        CauseKind::EarlyAnswer | CauseKind::TwoLeaders if wrong_value.is_some() => wrong_value,
        CauseKind::MessageStorm => {
            return seen.map_or(Duration::MAX, |it| end_of_lasting(report.duration, sight, it, AFTER_FAILURE));
        }
        _ => return seen.map_or(Duration::MAX, |it| end_of_lasting(report.duration, sight, it, LEAST)),
    };
    moment.map_or(Duration::MAX, |time| time + AFTER_FAILURE)
}

fn end_of_lasting(duration: Duration, sight: &Sight, since: Duration, least: Duration) -> Duration {
    let mut sends: Vec<_> = sight.replicas.iter().flat_map(|it| &it.sends).filter(|it| it.time >= since).collect();
    sends.sort_by_key(|it| it.time);
    // Redirects may fill the time until a slow election begins, which must be watched, too.
    let mut first = sends.iter().take(MAX_SENDS_IN_SILENCE);
    let resumed = first.position(|it| it.time > since + AFTER_FAILURE && sight.is_for_replicas(it));
    let (skipped, start) = resumed.map_or((0, since), |at| (at, sends[at].time - AFTER_FAILURE));
    let by_time = if since + LASTING + REST < duration { since + LASTING } else { Duration::MAX };
    let early = sends.get(LASTING_SENDS).map_or(by_time, |it| by_time.min(it.time).max(start + least));
    let limit = sends.get(skipped + MAX_LASTING_SENDS).map_or(Duration::MAX, |it| it.time);
    let mut peers = sends.iter().filter(|it| sight.is_for_replicas(it)).map(|it| it.time + AFTER_FAILURE);
    let enough = peers.clone().nth(LEAST_PEER_SENDS);
    early.max(enough.unwrap_or(by_time.max(peers.next_back().unwrap_or_default()))).min(limit)
}

impl<'s> Replay<'s> {
    /// `used` is the processor time of the first play's replicas.
    pub(super) fn new(first: &'s Sight, until: Duration, used: Duration) -> Replay<'s> {
        let known_until =
            first.gaps.iter().find_map(|gap| if let Gap::Places(time) = gap { Some(*time) } else { None });
        Replay {
            first,
            until: until.min(known_until.unwrap_or(until)),
            probes_from: Duration::ZERO,
            max_time: BASE_TIME.saturating_add(used.saturating_mul(SLOWDOWN)).min(MAX_TIME),
            bytes: 0,
            compared: vec![(0, 0); first.replicas.len()],
            gap: None,
        }
    }

    /// Leaves out the probes of the time long before a cause.
    pub(super) fn around(self, cause: Option<&Diagnosis>) -> Replay<'s> {
        let first = cause.and_then(Diagnosis::time_ns).map_or(Duration::ZERO, Duration::from_nanos);
        Replay { probes_from: first.min(self.until).saturating_sub(BEFORE_EVIDENCE), ..self }
    }

    pub(super) fn recorder(&self) -> Recorder {
        Recorder::sharing(self.first, self.first.replicas.len())
    }

    /// Checks a replica's turn at `now`, which `recorder` has taken with `bytes` of notes.
    pub(super) fn check_turn(&mut self, recorder: &Recorder, index: usize, now: Duration, bytes: usize) {
        self.bytes += bytes;
        let (first, again) = (&self.first.replicas[index], &recorder.sight.replicas[index]);
        let (sends, reads) = std::mem::replace(&mut self.compared[index], (again.sends.len(), again.reads.len()));
        let mut sends = again.sends.iter().enumerate().skip(sends);
        let mut reads = again.reads.iter().enumerate().skip(reads);
        let is_same = sends.all(|(at, new)| {
            first.sends.get(at).is_some_and(|old| (old.order, old.time, &old.text) == (new.order, new.time, &new.text))
        }) && reads
            .all(|(at, new)| first.reads.get(at).is_some_and(|old| (old.order, old.time) == (new.order, new.time)));
        if !is_same {
            self.gap = Some(Gap::Differs);
        } else if self.bytes > MAX_BYTES {
            self.end(Gap::Size(now));
        } else if recorder.used > self.max_time {
            self.end(Gap::Time(now));
        } else if let Some(gap) = recorder.sight.gaps.first() {
            self.end(*gap);
        }
    }

    pub(super) fn end(&mut self, gap: Gap) {
        self.gap.get_or_insert(gap);
    }

    /// Returns what the replay has seen up to `now`, or nothing but a gap if it has left out a message.
    pub(super) fn finish(self, mut seen: Sight, now: Duration) -> Result<Sight, Gap> {
        let lacks_a_send = |(first, again): (&Replica, &Replica)| {
            first.sends.get(again.sends.len()).is_some_and(|next| next.handled.is_some_and(|time| time < now))
        };
        if self.gap == Some(Gap::Differs) || self.first.replicas.iter().zip(&seen.replicas).any(lacks_a_send) {
            return Err(Gap::Differs);
        }
        (seen.watched_until, seen.gaps) = (Some(now), Vec::from_iter(self.gap));
        Ok(seen)
    }
}

/// Adds what a replay has seen to the sight of the first play.
pub(super) fn add_watched(sight: &mut Sight, seen: Sight) {
    (sight.sources, sight.stacks, sight.watched_until) = (seen.sources, seen.stacks, seen.watched_until);
    sight.gaps.extend(seen.gaps);
    for (first, again) in sight.replicas.iter_mut().zip(seen.replicas) {
        for (old, new) in first.sends.iter_mut().zip(again.sends) {
            old.queued = new.queued;
        }
        // The first play may have gone on to an end that the replay has not reached.
        let reached = again.exceptions.iter().rfind(|it| it.is_last).map(|it| it.time);
        let later = first.exceptions.drain(..).filter(|it| reached.is_none_or(|time| it.time > time + AFTER_FAILURE));
        first.exceptions = again.exceptions.iter().cloned().chain(later).collect();
        first.exit = first.exit.or(again.exit);
        (first.variables, first.changes, first.last_runs) = (again.variables, again.changes, again.last_runs);
        first.probes = again.probes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const VARIABLE: &str = "{\"variable\":[\"term\",\"global\"]}\n";

    /// Replays a run in which one replica sent `hello`, and used a second of processor time.
    fn replay(sent: &[&str], notes: &str, bytes: usize) -> Sight {
        let datagram = |text: &&str| (Duration::ZERO, text.as_bytes().to_vec());
        let mut first = Recorder::new(1);
        first.note_turn(0, Duration::ZERO, b"", &[datagram(&"hello")]);
        first.note_handled((0, 0), Duration::ZERO, 0..0, None);
        let mut first = first.finish();
        let mut replay = Replay::new(&first, Duration::MAX, SECOND);
        let mut recorder = replay.recorder();
        let sent: Vec<_> = sent.iter().map(datagram).collect();
        recorder.note_turn(0, SECOND, format!("{VARIABLE}{notes}").as_bytes(), &sent);
        replay.check_turn(&recorder, 0, SECOND, bytes);
        match replay.finish(recorder.finish(), SECOND) {
            Ok(seen) => add_watched(&mut first, seen),
            Err(gap) => first.gaps.push(gap),
        }
        first
    }

    #[test]
    fn a_replay_with_other_messages_is_discarded() {
        for sent in [&["hi"][..], &["hello", "hello"], &[]] {
            let sight = replay(sent, "", 0);
            assert_eq!((sight.gaps, sight.watched_until), (vec![Gap::Differs], None), "{sent:?}");
            assert_eq!(sight.replicas[0].variables, []);
        }
    }

    #[test]
    fn a_storm_is_watched_for_a_number_of_sends() {
        let time = |at: usize| Duration::from_micros(at as u64);
        let mut first = Recorder::new(1);
        first.note_turn(
            0,
            Duration::ZERO,
            b"",
            &Vec::from_iter((0..2 * MAX_LASTING_SENDS).map(|at| (time(at), Vec::new()))),
        );
        assert_eq!(end_of_lasting(30 * SECOND, &first.finish(), Duration::ZERO, LEAST), time(MAX_LASTING_SENDS));
    }

    #[test]
    fn at_a_limit_the_earlier_variables_stay() {
        let cases = [
            (r#"{"used":20000000000}"#, MAX_BYTES, None),
            (r#"{"used":20000000001}"#, 0, Some(Gap::Time(SECOND))),
            ("", MAX_BYTES + 1, Some(Gap::Size(SECOND))),
            (r#""full""#, 0, Some(Gap::Size(SECOND))),
            (r#""lost""#, 0, Some(Gap::Lost(SECOND))),
        ];
        for (notes, bytes, gap) in cases {
            let sight = replay(&["hello"], notes, bytes);
            assert_eq!((sight.gaps, sight.watched_until), (Vec::from_iter(gap), Some(SECOND)), "{notes}");
            assert_eq!(sight.replicas[0].variables.len(), 1);
        }
    }
}
