//! `import --follow`: copies a running Redis (the *source*) into a cluster (the *target*) while clients write to the
//! source, and keeps the copy up to date until the operator asks to finish.
//!
//! A single scan cannot produce an exact copy, because keys change after they were read. So the import learns which
//! keys change, and copies those again:
//!
//! 1. [Tracking](super::tracking) starts first. From then on, the source reports the name of each key that changes.
//! 2. A *pass* copies and compares all keys. It is repeated after a *gap*, that is, whenever tracking may have missed
//!    names.
//! 3. Each *round* takes the names that were reported so far, and copies and compares those keys. It also compares the
//!    consumer groups of streams, whose changes tracking does not report.
//! 4. The *finish* begins when the operator has stopped the clients and asks for it. It runs one more round, and
//!    gathers the facts for the [verdict], which decides whether both sides are equal. The finish succeeds only if no
//!    client writes to the source meanwhile.
//!
//! A round removes a name from the set of reported names before it reads the key, so a change during the read adds the
//! name again. After a successful finish, each key has therefore been compared after its last change. Tracking does not
//! cover function libraries, so they are copied before the first pass and in each finish.
//!
//! Besides the current parts of values, the import keeps the reported names and the names of all streams in memory.
//! `SWAPDB` and `CONFIG RESETSTAT` at the source count as gaps. Any flush ends the import, even in a database that is
//! not selected, because the source does not report which database was flushed.
//!
//! Terms:
//!
//! - A key is *selected* if `--database`, `--match` and `--exclude` allow it to be copied.
//! - The *pause* is the time for which the source's clients must stay stopped during the finish.
//! - A [survey](Mirror::survey) reads the source's `INFO`. It detects evictions, flushes and gaps.
//! - A *continued* import resumes an interrupted one, so the target already has some keys.

use std::time::{Duration, Instant};

use super::activity::{Activity, persistent_keys};
use super::error::Error;
use super::libraries::Libraries;
use super::link::{Dialer, Scan};
use super::mirror::{Mirror, not_expiring, pages};
use super::operator::Operator;
use super::ownership::{self, Fingerprint};
use super::pace::{LARGE_BYTES, Pace, QUIET, TimedWork};
use super::reading::Depth;
use super::report::{counted, named};
use super::source::{Source, total_keys};
use super::tracking::{self, Names, Tracking};
use super::verdict::{self, Facts, Refusal, Retry, SourceKey, Verdict};
use super::{comparing, copying};

/// How often the import checks, between rounds, whether the operator wants to finish or the next round is due.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Checks that the source can be followed, and waits until tracking has started. Returns the source's counters.
pub(super) fn prepare(source: &mut Source, tracking: &Tracking) -> Result<Activity, Error> {
    tracking.sync()?;
    let name = source.link.dialer.name();
    let Some(activity) = source.survey()? else {
        let error = source.info()?.problem();
        return Err(tracking::refusal(&name, "INFO does not report its write and command counters", &error).into());
    };
    if activity.is_replica {
        return Err(format!(
            "{name} cannot be followed: it is a replica, which may lack its master's last writes. Nothing was imported. Follow \
             the master, or stop the writers and import without --follow. If the target has an unfinished import from this \
             server, save what you need, and empty the target before you name the master"
        ).into());
    }
    Ok(activity)
}

/// Follows the source until the operator asks to finish, and both sides are equal.
pub(super) fn run<'b>(mirror: Mirror<'_, 'b>, libraries: &'b mut Libraries, operator: &Operator) -> Result<(), Error> {
    let mut follower = Follower { mirror, pace: Pace::default(), libraries };
    if follower.mirror.writer.is_continuing() {
        let Mirror { source, writer, .. } = &mut follower.mirror;
        copying::check_earlier_runs(source, writer, source.selection().scope())?;
    }
    follower.copy_libraries()?;
    follower.pass(!follower.mirror.writer.is_continuing())?;
    // The target has libraries that the source may have lost in a restart. No finish can succeed, so fail now.
    if follower.mirror.report.keeps_libraries() {
        return follower.mirror.report.verdict();
    }
    loop {
        follower.close_gaps()?;
        // The first round copies everything that changed during the pass. Only the second one is typical enough to
        // estimate the pause from.
        (0..2).try_for_each(|_| follower.round())?;
        let (report, tracking) = (follower.mirror.report, follower.mirror.tracking);
        report.print_line(&format!("ready: {}. {}", follower.status(), Operator::prompt()));
        let mut last_round_end = Instant::now();
        while !tracking.has_gap() {
            if operator.wants_to_finish() {
                let Some(refusal) = follower.finish()? else { return Ok(()) };
                report.print_line(&format!("not finished: {refusal}. {}", Operator::prompt()));
            } else if tracking.has_large_backlog()
                || follower.pace.is_round_due(last_round_end.elapsed(), tracking.len())
            {
                follower.round()?;
                last_round_end = Instant::now();
            } else {
                tracking.check()?;
                report.show_status(|| format!("following: {}", follower.status()));
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }
}

/// The state of `--follow` on the main thread.
struct Follower<'a, 'b> {
    mirror: Mirror<'a, 'b>,
    pace: Pace,
    libraries: &'b mut Libraries,
}

impl Follower<'_, '_> {
    /// Describes the number of changed keys that wait to be copied, and the expected pause.
    fn status(&self) -> String {
        let (behind, pause) = (counted(self.mirror.tracking.len() as u64, "key"), self.pace.pause().as_secs_f64());
        let lost = match self.mirror.report.losses() {
            0 => String::new(),
            keys => format!("; {} cannot be carried over", counted(keys, "key")),
        };
        format!("{behind} behind; expect a pause of {pause:.1} s{lost}")
    }

    fn copy_libraries(&mut self) -> Result<(), Error> {
        let Mirror { source, writer, report, .. } = &mut self.mirror;
        self.libraries.copy(source, writer, report)
    }

    /// Repeats the pass until tracking has had no gap during it.
    fn close_gaps(&mut self) -> Result<(), Error> {
        loop {
            self.mirror.tracking.sync()?;
            self.mirror.survey()?;
            let Some(reason) = self.mirror.tracking.take_gap() else { return Ok(()) };
            self.mirror.report.print_line(&format!("comparing everything again: {reason}"));
            self.pass(false)?;
        }
    }

    /// Makes all keys equal, except those that change meanwhile. If `is_empty` says that the target is empty, all keys
    /// are copied. Otherwise they are compared first, and only those that differ are copied.
    fn pass(&mut self, is_empty: bool) -> Result<(), Error> {
        self.mirror.tracking.reset_change_count();
        let (databases, selection, report) =
            (self.mirror.databases()?, self.mirror.source.selection(), self.mirror.report);
        let total = total_keys(&databases).filter(|_| !selection.has_patterns());
        report.allow_retry_of_all();
        report.begin(if is_empty { "copied and compared" } else { "compared" }, total);
        for database in databases {
            let mut scan = Scan::new(database.number);
            while let Some(mut names) = self.mirror.source.next_page(database, &mut scan)? {
                let page = names.clone();
                if !is_empty {
                    names = self.mirror.compare(database, names, Depth::Whole)?.into_keys().collect();
                }
                self.mirror.refresh(database, names)?;
                self.mirror.source.note_page(database, &page, &mut scan)?;
                self.drain_names_if_many()?;
            }
            self.mirror.tracking.sync()?;
            self.mirror.survey()?;
            // A gap makes the number of changed keys unreliable. So the check for keys that `SCAN` has omitted is left
            // to the next pass.
            if !self.mirror.tracking.has_gap() {
                self.mirror.source.check_scan(database, &scan, self.mirror.tracking.change_count())?;
            }
        }
        report.end();
        report.check_target()?;
        if is_empty { Ok(()) } else { self.find_surplus() }
    }

    /// Runs a round in the middle of a pass if many names have piled up, so that tracking does not reach its memory
    /// limit, which would cause a gap.
    fn drain_names_if_many(&mut self) -> Result<(), Error> {
        match self.mirror.tracking.has_large_backlog() {
            true => self.round(),
            false => self.mirror.tracking.check(),
        }
    }

    /// Removes the keys that the import has written and that the source no longer has. Fails if the target has any
    /// other extra keys.
    fn find_surplus(&mut self) -> Result<(), Error> {
        let (selection, report) = (self.mirror.source.selection(), self.mirror.report);
        report.begin("looked up", Some(self.mirror.writer.target_after_batch()?.count(selection.scope())?));
        let (mut surplus, mut bytes) = (Vec::new(), 0);
        for into in selection.scope() {
            let (mut scan, number) = (Scan::new(into), selection.database.unwrap_or(into));
            while let Some(names) = self.mirror.writer.target_after_batch()?.next_keys(&mut scan)? {
                report.advance(names.len(), 0);
                if !names.is_empty() {
                    self.mirror.note_database(number, into);
                }
                let Mirror { source, writer, .. } = &mut self.mirror;
                for (name, _) in comparing::only_at_target(source, writer, (Some(number), into), names)? {
                    bytes += name.len() + size_of::<SourceKey>();
                    surplus.push((into, name));
                }
                if bytes >= copying::MAX_SURPLUS_BYTES {
                    self.remove_copies(std::mem::take(&mut surplus))?;
                    bytes = 0;
                }
                self.drain_names_if_many()?;
            }
        }
        self.remove_copies(surplus)?;
        report.end();
        report.check_target()
    }

    /// Handles `keys` that only the target had, given with the target's database numbers. Each is looked up again,
    /// because the source may have changed. If the source still lacks it, the key is deleted from the target. It is
    /// kept and reported instead if another client has written it to the target, or if the source may have evicted it.
    fn remove_copies(&mut self, keys: Vec<(usize, Vec<u8>)>) -> Result<(), Error> {
        let all = keys.iter().map(|(database, name)| Fingerprint::of(*database, name));
        let foreign = ownership::foreign(self.mirror.writer.target_after_batch()?, all.collect())?;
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
                    match source.eviction.suspected_loss {
                        _ if foreign.contains(&Fingerprint::of(into, &name)) && !is_expiring => {
                            report.differs(into, &name, "only the target has it");
                        }
                        // Suspect an eviction only if no expiry, reported change or `--exclude` explains the absence.
                        Some(suspected_loss) if !is_expiring && !tracking.has(&name) && !selection.excludes(&name) => {
                            report.kept(into, &name, suspected_loss.reason())
                        }
                        _ => {
                            report.removed(into, &name, selection.excludes(&name));
                            writer.write(into, &name, &[b"DEL", &name])?;
                        }
                    }
                }
                writer.drain()?;
            }
        }
        Ok(())
    }

    /// Checks the streams, and copies the keys that have changed.
    fn round(&mut self) -> Result<(), Error> {
        self.mirror.survey()?;
        self.mirror.sizes = Default::default();
        let start = Instant::now();
        self.mirror.check_streams()?;
        let (for_streams, mut for_large) = (start.elapsed(), Duration::ZERO);
        for page in pages(self.mirror.tracking.take()) {
            for_large += self.refresh(page)?;
        }
        let bytes = self.mirror.sizes.total;
        self.pace.note_small(TimedWork::since(start + for_streams + for_large, Instant::now()));
        self.pace.note_round(start.elapsed(), for_streams, bytes);
        if bytes > LARGE_BYTES && for_large.is_zero() {
            self.mirror.report.say_once("load", || {
                format!(
                    "large round: the changed keys total {} MiB, and each key is copied in full whenever it changes",
                    bytes >> 20
                )
            });
        }
        Ok(())
    }

    /// Copies the keys with these names in all databases, and reports the large ones. Returns the time spent on the
    /// large keys, estimated from their share of the bytes.
    fn refresh(&mut self, names: Vec<Vec<u8>>) -> Result<Duration, Error> {
        let (start, mut for_large) = (Instant::now(), Duration::ZERO);
        let earlier_bytes = self.mirror.sizes.total;
        self.mirror.sizes.large.clear();
        for database in self.mirror.databases()? {
            self.mirror.refresh(database, names.clone())?;
        }
        let (total, ended) = (self.mirror.sizes.total - earlier_bytes, Instant::now());
        for ((database, name), bytes) in std::mem::take(&mut self.mirror.sizes.large) {
            let took = (ended - start).mul_f64(bytes as f64 / total as f64);
            if !self.pace.is_large(&name) {
                self.mirror.report.print_line(&format!(
                    "large key: {} is copied in full whenever it changes. That takes {:.1} s, which is included in the \
                     expected pause",
                    named(database, &name),
                    took.as_secs_f64()
                ));
            }
            self.pace.note_large(name, TimedWork { took, ended });
            for_large += took;
        }
        Ok(for_large.min(ended - start))
    }

    /// Tries to finish. Returns `None` if both sides are equal, or else the reason why the import must keep following.
    fn finish(&mut self) -> Result<Option<Refusal>, Error> {
        self.mirror.report.print_line("finishing");
        let mut retries = Vec::new();
        loop {
            match verdict::decide(self.gather_facts()?, &retries) {
                Verdict::Done => return Ok(None),
                Verdict::Refuse(refusal) => return Ok(Some(refusal)),
                Verdict::Fail(error) => return Err(error),
                Verdict::Again(Retry::NoEvidence) => {}
                Verdict::Again(retry @ Retry::Difference) => retries.push(retry),
                Verdict::Again(retry @ Retry::Counts) => {
                    self.mirror.tracking.note_gap("the two sides have different numbers of keys");
                    retries.push(retry);
                }
            }
        }
    }

    /// Runs a last round, watches the source for at least [`QUIET`], and returns what was observed.
    fn gather_facts(&mut self) -> Result<Facts, Error> {
        let (tracking, report) = (self.mirror.tracking, self.mirror.report);
        self.close_gaps()?;
        let (start, before) = (Instant::now(), self.mirror.survey()?);
        tracking.sync()?;
        let sent_before = tracking.sent();
        // Retry the keys that could not be copied earlier.
        tracking.add(std::mem::take(&mut self.mirror.given_up));
        self.round()?;
        self.copy_libraries()?;
        std::thread::sleep(QUIET.saturating_sub(start.elapsed()));
        // Compare the counts before the sync below. If a client's write makes the counts differ, the sync then delivers
        // the key's name, which explains the difference.
        let has_patterns = self.mirror.source.selection().has_patterns();
        let counts_differ = !has_patterns && !self.has_same_counts()?;
        let differing_library =
            self.libraries.find_difference_and_mark(self.mirror.source, self.mirror.writer, report)?;
        tracking.sync()?;
        let (changed, reported_names) = (self.find_change()?, tracking.sent() - sent_before);
        let (others, after) = (self.mirror.source.other_databases()?, self.mirror.survey()?);
        // If the write counter has changed but no key differs, a client may be rewriting a key with the same value.
        let has_counter_changed = (after.writes, after.saves) != (before.writes, before.saves);
        let rewritten =
            if has_counter_changed && changed.is_none() { self.find_rewritten(&others, before)? } else { None };
        Ok(Facts {
            is_followed: true,
            counters: Some([before, after]),
            has_patterns,
            has_other_databases: !others.is_empty(),
            reported_names,
            has_gap: tracking.has_gap(),
            changed,
            rewritten,
            counts_differ,
            differing_library,
            has_lost_replica: std::mem::take(&mut self.mirror.source.has_lost_replica),
            flaw: report.verdict().err(),
        })
    }

    /// Returns a key that has changed since the last round, and now differs between the two sides. Tracking also
    /// reports keys that have merely expired, so each reported key is compared.
    fn find_change(&mut self) -> Result<Option<SourceKey>, Error> {
        self.mirror.survey()?;
        let names = self.mirror.tracking.peek();
        for database in self.mirror.databases()? {
            for page in pages(names.clone()) {
                let differing = not_expiring(self.mirror.compare(database, page.clone(), Depth::Whole)?);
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

    /// Returns a selected key that was written since the last round, although its value may be unchanged. A key
    /// qualifies if tracking has reported it and it still exists, because an expiry cannot have caused that report.
    ///
    /// Two ambiguous cases are skipped. Reports do not name the database, so a name is skipped if it also exists in one
    /// of the unselected databases `others`. An expiring field causes a report too, so hashes are skipped if any fields
    /// have expired since `before`.
    fn find_rewritten(&mut self, others: &[usize], before: Activity) -> Result<Option<SourceKey>, Error> {
        let sent = self.mirror.tracking.peek();
        let may_have_expired = self.mirror.survey()?.expired_fields != before.expired_fields;
        let is_conclusive = |kind: &[u8]| !(may_have_expired && kind == b"hash");
        for database in self.mirror.databases()? {
            for page in pages(sent.clone()) {
                let mut names = self.mirror.source.existing(database.number, page, is_conclusive)?;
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

    /// Whether `INFO keyspace` is consistent with both sides having the same number of keys without a TTL, in each
    /// selected database. This detects keys that another client has added to the target or deleted from it.
    fn has_same_counts(&mut self) -> Result<bool, Error> {
        let (selection, request) = (self.mirror.source.selection(), [&b"INFO"[..], b"keyspace"]);
        let at_source = self.mirror.source.link.ask_one(0, &request)?;
        let at_target = self.mirror.writer.target_after_batch()?.ask_one(0, &request)?;
        Ok(selection.scope().all(|into| {
            // The target has one extra key, the marker that records the import's progress.
            let marker = u64::from(into == selection.marker_database());
            let (least, most) = persistent_keys(&at_source, selection.database.unwrap_or(into)).into_inner();
            let copied = persistent_keys(&at_target, into);
            least.saturating_add(marker) <= *copied.end() && *copied.start() <= most.saturating_add(marker)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::eviction::SuspectedLoss;
    use crate::tools::import::report::Report;
    use crate::tools::import::test_servers::{Scripted, assert_has, printed};
    use crate::tools::import::writer::Writer;

    const STRING: &str = "TYPE k => string; STRLEN => :1; GETRANGE => v; EXISTS k => :1";

    /// Runs `work` with a follower between two scripted servers that both reply by the rules in `value`. Returns the
    /// target's writes, the output, and the result.
    fn follow<T: std::fmt::Debug>(
        value: &str,
        given: &str,
        work: impl FnOnce(&mut Follower, &[Scripted; 2]) -> Result<T, Error>,
    ) -> String {
        let sides = [value; 2].map(Scripted::new);
        let (origin, destination) = (sides[0].origin(&format!("follow {given}")), sides[1].destination());
        let (report, tracking) = (Report::new(), Tracking::default());
        let mut source = Source::open(&origin, destination.timeout, &report).expect("it is fit");
        let dialer = source.link.dialer.clone();
        let result = std::thread::scope(|threads| {
            threads.spawn(|| tracking.collect(dialer, destination.timeout));
            let _stop = tracking.stopper();
            let activity = prepare(&mut source, &tracking)?;
            let mut writer = Writer::begin(&destination, origin.name(), &origin.selection, false, &report)?;
            let mirror = Mirror::new((&mut source, activity), &mut writer, &tracking, &report);
            work(&mut Follower { mirror, pace: Pace::default(), libraries: &mut Libraries::default() }, &sides)
        });
        format!("<{}>\n{}{result:?}", sides[1].state().writes.join(", "), printed())
    }

    #[test]
    fn only_a_master_that_allows_tracking_is_followed() {
        for (rules, expected) in [
            ("INFO => role:slave", "cannot be followed: it is a replica"),
            ("INFO all => -NOPERM no", "cannot be followed: INFO & add +client|tracking"),
            ("CLIENT TRACKING => -ERR unknown command", "cannot be followed & !ACL"),
        ] {
            assert_has(&follow(rules, "", |_, _| Ok(())), expected);
        }
    }

    #[test]
    fn a_survey_notices_what_sends_no_names() {
        let text = follow("INFO => cmdstat_info:calls=5 cmdstat_flushdb:calls=1", "", |it, [source, _]| {
            for (lines, expected) in [
                ("cmdstat_info:calls=5 cmdstat_flushdb:calls=1", "Ok(None)"),
                ("cmdstat_info:calls=1", "statistics were reset"),
                ("cmdstat_info:calls=2 cmdstat_swapdb:calls=1", "were swapped"),
                ("cmdstat_flushall:calls=1", "was emptied & StartOver"),
                ("cmdstat_flushall:calls=1 maxmemory:1048575", "would evict"),
                ("evicted_keys:1", "has evicted 1 key"),
                ("role:slave", "has become a replica"),
            ] {
                source.set(&format!("INFO => {lines}"));
                assert_has(&format!("{:?}", it.mirror.survey().map(|_| it.mirror.tracking.take_gap())), expected);
            }
            Ok(())
        });
        assert_has(&text, "Ok(())");
    }

    #[test]
    fn a_round_makes_the_named_keys_equal_and_keeps_the_names_of_those_that_differ() {
        let text = follow(STRING, "database=1 into=2", |it, [source, target]| {
            let mut round = |source_rules, target_rules| {
                source.set(source_rules);
                target.set(target_rules);
                it.mirror.tracking.add([b"k".to_vec()]);
                it.round().map(|()| it.mirror.tracking.len())
            };
            Ok([round("", "")?, round("", "GETRANGE => w")?, round("TYPE => none", "")?, round("", "EXISTS => :0")?])
        });
        assert_has(&text, "<2: MSET k v, 2: MSET k v, 2: DEL k> & Ok([0, 1, 0, 0])");
    }

    #[test]
    fn a_stream_without_groups_is_checked_only_after_a_command_that_can_change_it() {
        let stream = "TYPE k => stream; XLEN => :0; XRANGE => []; XINFO GROUPS => []; \
                      XINFO STREAM => [last-generated-id 1-0 length :0]; 0: SCAN => [0 [k]]";
        let text = follow(stream, "", |it, [source, _]| {
            it.pass(true)?;
            source.set("XINFO STREAM => [last-generated-id 2-0 length :0]");
            let unnoticed = it.find_change()?;
            source.set("INFO => cmdstat_xsetid:calls=1");
            Ok((unnoticed, it.find_change()?, it.mirror.tracking.len()))
        });
        assert_has(&text, "Ok((None, Some((0, [107])), 1))");
    }

    #[test]
    fn the_finish_sees_changed_keys_and_different_counts() {
        let text = follow(STRING, "database=1 into=2", |it, [source, target]| {
            it.mirror.tracking.add([b"k".to_vec()]);
            let (before, source_key) = (it.mirror.survey()?, Some((1, b"k".to_vec())));
            assert_eq!((it.find_change()?, it.find_rewritten(&[], before)?), (None, source_key.clone()));
            assert_eq!(it.find_rewritten(&[3], before)?, None);
            source.set("TYPE => hash; INFO => expired_subkeys:1");
            assert_eq!(it.find_rewritten(&[], before)?, None);
            for rules in ["TYPE => string; GETRANGE => w", "TYPE => none; EXISTS => :0"] {
                source.set(rules);
                assert_eq!(it.find_change()?, source_key);
            }
            source.set("INFO => db1:keys=9,expires=4 db2:keys=1");
            // The target also has the marker.
            let counts = [5, 6, 7].map(|keys| {
                target.set(&format!("INFO => db2:keys={keys}"));
                it.has_same_counts()
            });
            Ok(counts)
        });
        assert_has(&text, "[Ok(false), Ok(true), Ok(false)]");
    }

    #[test]
    fn a_later_pass_removes_only_copies_that_the_source_cannot_have_evicted() {
        for (name, suspected_loss, expected) in [
            ("k", None, "<0: MSET k v, 0: DEL k> & Ok(())"),
            ("k", Some(SuspectedLoss::Interrupted), "<0: MSET k v> & the target keeps 1 key"),
            ("x", None, "<0: MSET k v> & the two sides differ in 1 key"),
        ] {
            let text = follow(STRING, "", |it, [source, target]| {
                target.set("EXISTS => :0");
                it.refresh(vec![b"k".to_vec()])?;
                source.set("TYPE => none; EXISTS => :0");
                target.set(&format!("0: SCAN => [0 [{name}]]"));
                it.mirror.source.eviction.suspected_loss = suspected_loss;
                it.find_surplus()
            });
            assert_has(&text, expected);
        }
    }
}
