//! `import --follow`: copies a source while its clients write, stays close behind, and finishes when it is told to.
//!
//! 1. [Tracking](super::tracking) begins, so that each later change leaves the name of its key.
//! 2. A *pass* copies and compares all keys. It is repeated whenever names may be missing.
//! 3. Each *round* copies and compares the keys whose names it takes, and checks the consumer groups.
//! 4. The finish is one more round. It succeeds if the source is not written from before that round until after it.
//!
//! Each key has then been compared after its last change. Tracking does not cover libraries, so they are copied before
//! the first pass and in each finish.

use std::time::{Duration, Instant};

use super::activity::{Activity, lasting_keys};
use super::libraries::Libraries;
use super::link::{Dialer, Scan};
use super::mirror::{Mirror, lasting, pages};
use super::operator::Operator;
use super::ownership::{self, Fingerprint};
use super::pace::{Effort, Pace, QUIET};
use super::reading::Depth;
use super::report::{counted, named};
use super::source::{Source, total_keys};
use super::tracking::{self, Names, Tracking};
use super::{comparing, copying};

/// The pause between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// How often a finish may find a difference at a source that counts no writes. Some changes of groups are not counted.
const MAX_DOUBTS: usize = 3;

/// A key with the number of its database at the source.
type Place = (usize, Vec<u8>);

/// Checks that the source can be followed, and waits until its changes are tracked. Returns the first survey.
pub(super) fn prepare(source: &mut Source, tracking: &Tracking) -> Result<Activity, String> {
    tracking.sync()?;
    let name = source.link.dialer.name();
    let activity =
        source.survey()?.ok_or_else(|| tracking::refusal(&name, "INFO does not tell its writes and commands"))?;
    if activity.is_replica {
        return Err(format!(
            "{name} cannot be followed: it is a replica, which may lack its master's last writes. Nothing was imported. Follow \
             the master, or stop the writers and import without --follow"
        ));
    }
    Ok(activity)
}

/// Follows the source until the operator asks to finish, and both sides are equal.
pub(super) fn run(mirror: Mirror, operator: &Operator) -> Result<(), String> {
    let mut follower = Follower { mirror, pace: Pace::default(), libraries: Libraries::default() };
    if follower.mirror.writer.is_continuing() {
        let Mirror { source, writer, .. } = &mut follower.mirror;
        copying::check_earlier_runs(source, writer, source.selection().scope())?;
    }
    follower.copy_libraries()?;
    follower.pass(!follower.mirror.writer.is_continuing())?;
    loop {
        follower.close_gaps()?;
        // The first round has all changes during the pass, so it says nothing about the pause.
        (0..2).try_for_each(|_| follower.round(false))?;
        let (report, tracking) = (follower.mirror.report, follower.mirror.tracking);
        report.say(&format!("ready: {}. {}", follower.status(), Operator::prompt()));
        while !tracking.has_gap() {
            if !operator.wants_to_finish() {
                std::thread::sleep(ROUND_INTERVAL);
                follower.round(false)?;
                report.show_status(|| format!("following: {}", follower.status()));
            } else if let Some(reason) = follower.finish()? {
                report.say(&format!("not finished: {reason}. {}", Operator::prompt()));
            } else {
                return report.verdict();
            }
        }
    }
}

struct Follower<'a, 'b> {
    mirror: Mirror<'a, 'b>,
    pace: Pace,
    libraries: Libraries,
}

impl Follower<'_, '_> {
    fn status(&self) -> String {
        let (behind, pause) = (counted(self.mirror.tracking.len() as u64, "key"), self.pace.pause().as_secs_f64());
        let lost = match self.mirror.report.losses() {
            0 => String::new(),
            keys => format!("; {} cannot be carried over", counted(keys, "key")),
        };
        format!("{behind} behind; expect a pause of {pause:.1} s{lost}")
    }

    fn copy_libraries(&mut self) -> Result<(), String> {
        let Mirror { source, writer, report, .. } = &mut self.mirror;
        self.libraries.copy(source, writer, report)
    }

    /// Repeats the pass until no names are missing.
    fn close_gaps(&mut self) -> Result<(), String> {
        loop {
            self.mirror.tracking.sync()?;
            self.mirror.survey()?;
            let Some(reason) = self.mirror.tracking.take_gap() else { return Ok(()) };
            self.mirror.report.say(&format!("comparing everything again: {reason}"));
            self.pass(false)?;
        }
    }

    /// Makes all keys equal, except those that change meanwhile. Unless the target `is_empty`, only differing keys are copied.
    fn pass(&mut self, is_empty: bool) -> Result<(), String> {
        let (databases, selection, report) =
            (self.mirror.databases()?, self.mirror.source.selection(), self.mirror.report);
        let total = total_keys(&databases).filter(|_| selection.pattern.is_none());
        report.forgive_all();
        report.begin(if is_empty { "copied and compared" } else { "compared" }, total);
        for database in databases {
            let mut scan = Scan::new(database.number);
            while let Some(mut names) = self.mirror.source.link.next_keys(&mut scan)? {
                names.retain(|name| selection.matches(name));
                let count = names.len();
                if !is_empty {
                    names = self.mirror.compare(database, names, Depth::Compare)?.into_keys().collect();
                }
                self.mirror.refresh(database, names)?;
                report.advance(count, 0);
                self.make_room()?;
            }
        }
        report.end();
        if is_empty { Ok(()) } else { self.find_surplus() }
    }

    fn make_room(&mut self) -> Result<(), String> {
        match self.mirror.tracking.is_filling() {
            true => self.round(false),
            false => self.mirror.tracking.check(),
        }
    }

    /// Removes the import's keys that the source lacks. Fails if the target has others.
    fn find_surplus(&mut self) -> Result<(), String> {
        let (selection, report) = (self.mirror.source.selection(), self.mirror.report);
        report.begin("looked up", Some(self.mirror.writer.settled_target()?.count(selection.scope())?));
        let (mut surplus, mut bytes) = (Vec::new(), 0);
        for into in selection.scope() {
            let (mut scan, number) = (Scan::new(into), selection.database.unwrap_or(into));
            while let Some(names) = self.mirror.writer.settled_target()?.next_keys(&mut scan)? {
                report.advance(names.len(), 0);
                if !names.is_empty() {
                    self.mirror.note_database(number, into);
                }
                let Mirror { source, writer, .. } = &mut self.mirror;
                for (name, _) in comparing::only_at_target(source, writer, (Some(number), into), names)? {
                    bytes += name.len() + size_of::<Place>();
                    surplus.push((into, name));
                }
                if bytes >= copying::MAX_SURPLUS_BYTES {
                    self.remove_own(std::mem::take(&mut surplus))?;
                    bytes = 0;
                }
                self.make_room()?;
            }
        }
        self.remove_own(surplus)?;
        report.end();
        report.check_target()
    }

    /// Takes keys that only the target had, with the target's databases. Removes or reports those for which that still holds.
    fn remove_own(&mut self, keys: Vec<(usize, Vec<u8>)>) -> Result<(), String> {
        let all = keys.iter().map(|(database, name)| Fingerprint::of(*database, name));
        let foreign = ownership::foreign(self.mirror.writer.settled_target()?, all.collect(), None)?;
        let (selection, report) = (self.mirror.source.selection(), self.mirror.report);
        for group in keys.chunk_by(|a, b| a.0 == b.0) {
            let into = group[0].0;
            for page in pages(group.iter().map(|(_, name)| name.clone()).collect()) {
                let Mirror { source, writer, tracking, .. } = &mut self.mirror;
                let number = selection.database.unwrap_or(into);
                let missing = comparing::only_at_target(source, writer, (Some(number), into), page)?;
                tracking.sync()?;
                self.mirror.survey()?;
                let Mirror { source, writer, tracking, .. } = &mut self.mirror;
                for (name, is_expiring) in missing {
                    match source.eviction.doubt {
                        _ if foreign.contains(&Fingerprint::of(into, &name)) && !is_expiring => {
                            report.differs(into, &name, "only the target has it");
                        }
                        Some(doubt) if !is_expiring && !tracking.has(&name) => report.kept(into, &name, doubt.reason()),
                        _ => {
                            report.removed(into, &name);
                            writer.write(into, &name, &[b"DEL", &name])?;
                        }
                    }
                }
                writer.drain()?;
            }
        }
        Ok(())
    }

    /// Copies the keys that have changed. Large keys and the check of the streams are left out while they rest, unless
    /// this `is_last`.
    fn round(&mut self, is_last: bool) -> Result<(), String> {
        self.mirror.survey()?;
        let start = Instant::now();
        if is_last || self.pace.are_streams_due(start) {
            self.mirror.check_streams()?;
            self.pace.note_streams(Effort::since(start, Instant::now()));
        }
        let (large, small): (Names, Names) =
            self.mirror.tracking.take().into_iter().partition(|it| self.pace.is_large(it));
        let (start, mut for_large) = (Instant::now(), Duration::ZERO);
        for page in pages(small) {
            for_large += self.refresh(page)?;
        }
        self.pace.note_small(Effort::since(start + for_large, Instant::now()));
        for name in large {
            match !is_last && self.pace.is_resting(&name, Instant::now()) {
                true => self.mirror.tracking.add([name]),
                false => _ = self.refresh(vec![name])?,
            }
        }
        Ok(())
    }

    /// Copies the keys with these names in all databases. Names the large ones, and returns their share of the time.
    fn refresh(&mut self, names: Vec<Vec<u8>>) -> Result<Duration, String> {
        let (start, mut for_large) = (Instant::now(), Duration::ZERO);
        self.mirror.sizes = Default::default();
        for database in self.mirror.databases()? {
            self.mirror.refresh(database, names.clone())?;
        }
        let (sizes, ended) = (std::mem::take(&mut self.mirror.sizes), Instant::now());
        for ((database, name), bytes) in sizes.large {
            let took = (ended - start).mul_f64(bytes as f64 / sizes.total as f64);
            if !self.pace.is_large(&name) {
                self.mirror.report.say(&format!(
                    "large key: {} changes, and is copied whole each time. That takes {:.1} s, which the pause includes",
                    named(database, &name),
                    took.as_secs_f64()
                ));
            }
            self.pace.note_large(name, Effort { took, ended });
            for_large += took;
        }
        Ok(for_large.min(ended - start))
    }

    /// Tries to finish. Returns the reason if the source is still being written.
    fn finish(&mut self) -> Result<Option<String>, String> {
        let (selection, report) = (self.mirror.source.selection(), self.mirror.report);
        let (mut doubts, mut was_recounted) = (0, false);
        report.say("finishing");
        loop {
            self.close_gaps()?;
            let (start, before) = (Instant::now(), self.mirror.survey()?);
            self.mirror.tracking.sync()?;
            self.mirror.tracking.add(std::mem::take(&mut self.mirror.given_up));
            self.round(true)?;
            self.copy_libraries()?;
            std::thread::sleep(QUIET.saturating_sub(start.elapsed()));
            // The counts come first, so that a write that makes them differ has left its name.
            let has_same_counts = selection.pattern.is_some() || self.has_same_counts()?;
            self.mirror.tracking.sync()?;
            let mut changed = self.find_change()?;
            let (others, after) = (self.other_databases()?, self.mirror.survey()?);
            // The source counts the writes to all keys together.
            let is_whole = selection.pattern.is_none() && others.is_empty();
            if !is_whole && after.writes != before.writes && changed.is_none() {
                changed = self.find_rewritten(&others, before)?;
            }
            let is_counted = is_whole && after.saves == before.saves;
            if is_counted && after.writes != before.writes || !is_whole && changed.is_some() {
                let example = changed.map(|(database, name)| format!(", for example {}", named(database, &name)));
                return Ok(Some(format!("the source is still being written{}", example.unwrap_or_default())));
            }
            if self.mirror.tracking.has_gap() || is_whole && !is_counted {
                continue;
            }
            if let Some((database, name)) = changed {
                doubts += 1;
                if doubts == MAX_DOUBTS {
                    return Ok(Some(format!("{} differs after each copy", named(database, &name))));
                }
            } else if has_same_counts || report.losses() > 0 {
                let differing = self.libraries.compare(self.mirror.source, self.mirror.writer, report)?;
                return Ok(differing.map(|name| format!("the library {name} has changed on one side")));
            } else if std::mem::replace(&mut was_recounted, true) {
                return Err(
                    "the two sides count different numbers of keys, although each listed key is equal".to_owned()
                );
            } else {
                self.mirror.tracking.note_gap("the two sides count different numbers of keys");
            }
        }
    }

    /// Returns a key that differs since the last round. A name alone shows no write: its key may have expired.
    fn find_change(&mut self) -> Result<Option<Place>, String> {
        self.mirror.survey()?;
        let names = self.mirror.tracking.peek();
        for database in self.mirror.databases()? {
            for page in pages(names.clone()) {
                let differing = lasting(self.mirror.compare(database, page.clone(), Depth::Compare)?);
                let Mirror { source, writer, .. } = &mut self.mirror;
                let missing = comparing::only_at_target(source, writer, (Some(database.number), database.into), page)?;
                let deleted = missing.into_iter().filter_map(|(name, is_expiring)| (!is_expiring).then_some(name));
                if let Some(name) = differing.chain(deleted).next() {
                    return Ok(Some((database.number, name)));
                }
            }
        }
        self.mirror.check_streams()
    }

    /// The source's databases that have keys and are not selected.
    fn other_databases(&mut self) -> Result<Vec<usize>, String> {
        let Some(only) = self.mirror.source.selection().database else { return Ok(Vec::new()) };
        let info = self.mirror.source.link.ask_one(0, &[b"INFO", b"keyspace"])?;
        let numbers = info.info_lines().filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok());
        Ok(numbers.filter(|number| *number != only).collect())
    }

    /// Returns a selected key that has sent its name since the last round, although it may look the same. The name must not
    /// stand for a key in one of the `others` databases, too, nor for a hash if fields have expired since `before`.
    fn find_rewritten(&mut self, others: &[usize], before: Activity) -> Result<Option<Place>, String> {
        let sent = self.mirror.tracking.peek();
        let may_have_expired = self.mirror.survey()?.expired_fields != before.expired_fields;
        let is_telling = |kind: &[u8]| !(may_have_expired && kind == b"hash");
        for database in self.mirror.databases()? {
            for page in pages(sent.clone()) {
                let mut names = self.mirror.source.existing(database.number, page, is_telling)?;
                for other in others {
                    let shared = Names::from_iter(self.mirror.source.existing(*other, names.clone(), |_| true)?);
                    names.retain(|name| !shared.contains(name));
                }
                if let Some(name) = names.pop() {
                    return Ok(Some((database.number, name)));
                }
            }
        }
        Ok(None)
    }

    /// Whether each selected database can have as many keys without a lifetime on both sides. Another client may have written to
    /// the target.
    fn has_same_counts(&mut self) -> Result<bool, String> {
        let (selection, request) = (self.mirror.source.selection(), [&b"INFO"[..], b"keyspace"]);
        let at_source = self.mirror.source.link.ask_one(0, &request)?;
        let at_target = self.mirror.writer.settled_target()?.ask_one(0, &request)?;
        Ok(selection.scope().all(|into| {
            let marker = u64::from(into == selection.marker_database());
            let (least, most) = lasting_keys(&at_source, selection.database.unwrap_or(into)).into_inner();
            let copied = lasting_keys(&at_target, into);
            least.saturating_add(marker) <= *copied.end() && *copied.start() <= most.saturating_add(marker)
        }))
    }
}
