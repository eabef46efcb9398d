//! Copies and compares individual keys for `import --follow`, while clients write to the source. The *source* is the
//! Redis that is copied, and the *target* is the cluster that receives the keys.
//!
//! A large value is read in parts, with several requests, so a concurrent write can leave a *torn* copy that mixes old
//! and new parts. That is harmless: tracking reports the write, so the key is copied again in a later round. Each copy
//! is also compared with the source, and a key that differs is queued for the next round in the same way.
//!
//! Terms:
//!
//! - [Tracking](super::tracking) is the `CLIENT TRACKING` connection on which the source reports the names of changed
//!   keys.
//! - A *gap* means that tracking may have missed changes, so that all keys must be compared again.
//! - A [round](super::following) copies the keys that have changed since the previous round.
//! - The *finish* is the last round and the final checks. The operator requests it after stopping the source's clients.
//! - To *give up* a key is to report that it cannot be copied. The key is then *lost*, and the import cannot succeed
//!   unless a later copy of it does.

use std::collections::BTreeMap;

use super::activity::Activity;
use super::comparing::{self, Differences};
use super::copying;
use super::error::Error;
use super::pace::LARGE_BYTES;
use super::reading::{Depth, Part};
use super::report::Report;
use super::source::{Database, Event, Source, flushed};
use super::tracking::{Names, Tracking};
use super::writer::Writer;

/// The streams of one database, and whether each has consumer groups.
type Streams = BTreeMap<Vec<u8>, bool>;

/// Both sides of the import, and what `--follow` must remember about the source's databases and streams.
pub(super) struct Mirror<'a, 'b> {
    pub source: &'b mut Source<'a>,
    pub writer: &'b mut Writer<'a>,
    pub tracking: &'b Tracking,
    pub report: &'a Report,
    /// The source's counters at the last [`survey`](Self::survey).
    activity: Activity,
    /// Every database that has had keys, by its number at the source.
    databases: BTreeMap<usize, Database>,
    streams: BTreeMap<usize, Streams>,
    /// The value of [`Activity::stream_calls`] just before all streams were last checked.
    checked_calls: u64,
    pub sizes: Sizes,
    /// The keys that were given up after their copy had begun. The finish retries them, because a change to a consumer
    /// group can make a stream copyable, and tracking does not report such changes.
    pub given_up: Names,
}

/// The sizes of the values that were compared since these counters were last reset.
#[derive(Default)]
pub(super) struct Sizes {
    pub total: usize,
    /// Those above [`LARGE_BYTES`], by database and name.
    pub large: BTreeMap<(usize, Vec<u8>), usize>,
}

impl<'a, 'b> Mirror<'a, 'b> {
    pub(super) fn new(
        (source, activity): (&'b mut Source<'a>, Activity),
        writer: &'b mut Writer<'a>,
        tracking: &'b Tracking,
        report: &'a Report,
    ) -> Mirror<'a, 'b> {
        writer.follow();
        let (databases, streams, sizes, given_up) = Default::default();
        let checked_calls = activity.stream_calls;
        Mirror { source, writer, tracking, report, activity, databases, streams, checked_calls, sizes, given_up }
    }

    /// Reads the source's counters, and records a gap if there were changes that tracking does not report. Fails if the
    /// source has lost keys by eviction or a flush, because the target may then have the only copy.
    pub(super) fn survey(&mut self) -> Result<Activity, Error> {
        self.tracking.check()?;
        let now = self.source.survey()?.ok_or("the source's INFO no longer has the counters that --follow needs")?;
        let before = std::mem::replace(&mut self.activity, now);
        if self.tracking.is_flushed() {
            return Err(flushed());
        }
        if now.info_calls < before.info_calls {
            self.tracking.note_gap("the source's statistics were reset");
        } else if now.swaps != before.swaps {
            self.tracking.note_gap("databases were swapped");
        }
        Ok(now)
    }

    /// Lists the databases that have keys on either side, and in which a reported name must therefore be looked up.
    /// Tracking does not say which database a key is in. Call this after taking the names from tracking, so that a
    /// newly used database is included.
    pub(super) fn databases(&mut self) -> Result<Vec<Database>, Error> {
        self.databases.values_mut().for_each(|database| database.keys = Some(0));
        self.databases.extend(self.source.databases()?.into_iter().map(|it| (it.number, it)));
        Ok(self.databases.values().copied().collect())
    }

    /// Notes a database in which the target has keys, perhaps from an interrupted import that is now continued.
    pub(super) fn note_database(&mut self, number: usize, into: usize) {
        self.databases.entry(number).or_insert(Database::empty(number, into));
    }

    /// Copies these keys, or deletes them if the source lacks them, and compares the copies.
    pub(super) fn refresh(&mut self, database: Database, names: Vec<Vec<u8>>) -> Result<(), Error> {
        names.iter().for_each(|name| self.report.allow_retry(database.into, name));
        let [old, new] = comparing::split_by_target(self.writer, database.into, names)?;
        // `old` keys exist in the target, and `new` keys do not. Each key that is found at the source is removed from
        // `gone`, which leaves the keys to delete.
        let (mut gone, mut copied) = (Names::from_iter(old.iter().cloned()), Vec::new());
        for (names, is_old) in [(new, false), (old, true)] {
            self.writer.is_rewriting = is_old;
            let may_exist = |name: &[u8]| {
                gone.remove(name);
                copied.push(name.to_vec());
                is_old
            };
            copying::copy_keys(self.source, self.writer, database, names, may_exist)?;
        }
        self.writer.is_rewriting = false;
        // Before deleting copies, make sure that the source has not lost these keys by eviction or a flush.
        if !gone.is_empty() {
            self.survey()?;
        }
        for name in &gone {
            self.streams.entry(database.number).or_default().remove(name);
            self.writer.write(database.into, name, &[b"DEL", name])?;
        }
        self.writer.drain()?;
        self.give_up_refused()?;
        self.given_up.extend(copied.iter().filter(|name| self.report.is_lost(database.into, name)).cloned());
        let differing = self.compare(database, copied, Depth::Whole)?;
        self.tracking.add(not_expiring(differing));
        Ok(())
    }

    /// Gives up the keys for which the target has refused a request. A key that may have changed meanwhile is not given
    /// up, because a torn copy may have caused the refusal, and the next copy may succeed.
    fn give_up_refused(&mut self) -> Result<(), Error> {
        let refused = self.writer.take_refused();
        if !refused.is_empty() {
            self.tracking.sync()?;
        }
        for ((database, name), reason) in refused {
            if !self.tracking.has(&name) && !self.tracking.has_gap() {
                self.writer.give_up(database, &name, &reason)?;
            }
        }
        self.writer.drain()
    }

    /// Compares the keys `names`, and returns those that differ. Also records their sizes, and which of them are
    /// streams.
    pub(super) fn compare(
        &mut self,
        database: Database,
        mut names: Vec<Vec<u8>>,
        depth: Depth,
    ) -> Result<Differences, Error> {
        let streams = self.streams.entry(database.number).or_default();
        names.iter().for_each(|name| _ = streams.remove(name));
        names.retain(|name| !self.report.is_lost(database.into, name));
        let (sizes, mut unfinished) = (&mut self.sizes, BTreeMap::<Vec<u8>, usize>::new());
        comparing::differences(self.source, self.writer, database, names, depth, |event| match event {
            Event::Part(key, _, part) => {
                *unfinished.entry(key.name.clone()).or_default() += part.bytes();
                sizes.total += part.bytes();
                if let Part::Groups(groups) = part {
                    streams.insert(key.name.clone(), !groups.is_empty());
                }
            }
            Event::End(key) => {
                let bytes = unfinished.remove(&key.name).filter(|bytes| *bytes > LARGE_BYTES);
                sizes.large.extend(bytes.map(|bytes| ((database.number, key.name.clone()), bytes)));
            }
            Event::Begin(_) | Event::Failed { .. } => {}
        })
    }

    /// Compares the consumer groups and the metadata of streams, because tracking does not report changes to them.
    /// Streams without groups are checked only if the source has run `XGROUP` or `XSETID` since the last check. Queues
    /// the streams that differ for another copy, and returns one of them.
    pub(super) fn check_streams(&mut self) -> Result<Option<(usize, Vec<u8>)>, Error> {
        let needs_all = std::mem::replace(&mut self.checked_calls, self.activity.stream_calls) != self.checked_calls;
        let mut example = None;
        for database in Vec::from_iter(self.databases.values().copied()) {
            let streams = self.streams.get(&database.number).into_iter().flatten();
            let names = streams.filter(|(_, has_groups)| needs_all || **has_groups).map(|(name, _)| name.clone());
            for page in pages(names.collect()) {
                let differing = Vec::from_iter(not_expiring(self.compare(database, page, Depth::Groups)?));
                example = example.or(differing.first().map(|name| (database.number, name.clone())));
                self.tracking.add(differing);
            }
        }
        Ok(example)
    }
}

/// The names of the differing keys, without those that may just have expired on one side only.
pub(super) fn not_expiring(differences: Differences) -> impl Iterator<Item = Vec<u8>> {
    differences.into_iter().filter_map(|(name, difference)| (!difference.is_expiring()).then_some(name))
}

/// Splits `names` into pages that are small enough for one pipeline.
pub(super) fn pages(names: Names) -> impl Iterator<Item = Vec<Vec<u8>>> {
    const MAX_NAMES: usize = 1_000;
    const MAX_BYTES: usize = 256 << 10;
    let mut names = names.into_iter();
    std::iter::from_fn(move || {
        let (mut page, mut bytes) = (Vec::new(), 0);
        while page.len() < MAX_NAMES
            && bytes < MAX_BYTES
            && let Some(name) = names.next()
        {
            bytes += name.len();
            page.push(name);
        }
        (!page.is_empty()).then_some(page)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_a_limit_for_names_and_for_bytes() {
        let lengths = |count, width| {
            Vec::from_iter(pages((0..count).map(|it: u32| it.to_be_bytes().repeat(width)).collect()).map(|it| it.len()))
        };
        assert_eq!([lengths(0, 1), lengths(1_001, 1), lengths(5, 16 << 10)], [vec![], vec![1_000, 1], vec![4, 1]]);
    }
}
