//! Uses `INFO` to find out whether the *source*, the Redis that an import copies, may evict keys or has done so. No
//! I/O.
//!
//! Replies count towards the source's `maxmemory` until they are sent, so reading can make the source evict. The import
//! therefore refuses a source that is nearly full and may evict, and stops as soon as `evicted_keys` rises.
//!
//! After an eviction, the *target* cluster may have the only copy of a key. That matters when an interrupted import is
//! continued by another *run* of the command. The new run normally deletes the copies of keys that the source no longer
//! has, which would destroy the only copy. So the first run stores the source's `evicted_keys` and `run_id` as a *note*
//! in the [marker](super::writer), the key in the target that records an unfinished import. If a later run finds that
//! either value has changed, it records a [`SuspectedLoss`], and keeps those copies.
//!
//! The source's *room* is its free memory below `maxmemory`.

use super::connection::Value;
use super::error::{Error, NextStep};
use super::report::counted;

/// The minimum free memory below `maxmemory` that a source needs if it may evict.
const MIN_ROOM_BYTES: usize = 1 << 20;
const ADVICE: &str =
    "Raise its maxmemory, or set its maxmemory-policy to noeviction, so that it refuses writes instead";
/// Redis' default limit for the unread messages of a subscriber.
pub(super) const SUBSCRIBER_BYTES: usize = 32 << 20;
/// The free memory that `--follow` needs in addition to the output buffer limit for subscribers, for replies and for
/// the overhead of the buffers.
const SPARE_ROOM_BYTES: usize = 8 << 20;

/// The reason to suspect that the source has lost keys. Keys that only the target has must then be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuspectedLoss {
    /// A run of this import has seen the source evict.
    Evicted,
    /// The source's eviction counter or its `run_id` has changed between two runs.
    Interrupted,
    /// The source has no eviction counter, or it is a replica, whose counter does not include its master's evictions.
    Uncounted,
}

impl SuspectedLoss {
    pub(super) fn reason(self) -> &'static str {
        match self {
            SuspectedLoss::Evicted => "the source has evicted keys since the import began",
            SuspectedLoss::Interrupted => {
                "the source may have evicted keys, or lost them in a restart, since the import began"
            }
            SuspectedLoss::Uncounted => "the source's INFO does not report whether keys were evicted",
        }
    }
}

#[derive(Debug)]
pub(super) struct Eviction {
    /// `false` if the source is known not to evict.
    pub is_possible: bool,
    /// The memory that the source can still use before it evicts or refuses writes. `None` if it has no limit, does not
    /// report one, or is a replica.
    pub room_bytes: Option<usize>,
    /// The memory that the source uses, which is an upper bound on the size of any value.
    pub used_bytes: usize,
    /// The last value of `evicted_keys`.
    pub count: Option<u64>,
    pub suspected_loss: Option<SuspectedLoss>,
    /// Whether the source has evicted during this run.
    pub has_happened: bool,
    run_id: String,
}

fn count_in(stats: &Value) -> Option<u64> {
    stats.info("evicted_keys")?.parse().ok()
}

impl Eviction {
    /// Evaluates the replies to `INFO` and `INFO stats`.
    pub(super) fn new(info: &Value, stats: &Value) -> Eviction {
        let number = |name| info.info(name).and_then(|it| it.parse::<usize>().ok());
        let policy = info.info("maxmemory_policy").unwrap_or_default();
        let mut databases = info.info_lines().filter(|(_, line)| line.starts_with("keys=")).peekable();
        let lacks_ttls = databases.peek().is_some() && databases.all(|(_, line)| line.contains(",expires=0,"));
        let is_limited = number("maxmemory") != Some(0) && policy != "noeviction";
        // A `volatile-*` policy evicts only keys that have a TTL.
        let is_possible = is_limited && !(policy.starts_with("volatile-") && lacks_ttls);
        // A replica ignores its own `maxmemory`. But its master probably has the same limit, and may evict unnoticed.
        let is_replica = info.info("role") == Some("slave");
        let used = number("used_memory").map(|it| it.saturating_sub(number("mem_not_counted_for_evict").unwrap_or(0)));
        // Azure's limit includes reserves that keys and replies cannot use.
        let reserves = ["maxmemory_reservation", "maxfragmentationmemory_reservation"].into_iter().filter_map(number);
        let limit = number("maxmemory").filter(|max| *max > 0).map(|max| reserves.fold(max, usize::saturating_sub));
        let room_bytes = limit.zip(used).map(|(limit, used)| limit.saturating_sub(used));
        let count = count_in(stats);
        Eviction {
            is_possible,
            room_bytes: room_bytes.filter(|_| !is_replica),
            used_bytes: used.unwrap_or(usize::MAX),
            count,
            suspected_loss: (count.is_none() || is_replica && is_limited).then_some(SuspectedLoss::Uncounted),
            has_happened: false,
            run_id: info.info("run_id").unwrap_or_default().to_owned(),
        }
    }

    /// Fails if the source may evict, and its room is less than [`MIN_ROOM_BYTES`] or than `element_bytes`, the size of
    /// an element that is about to be read.
    pub(super) fn check_room(&self, element_bytes: usize) -> Result<(), Error> {
        let needed = element_bytes.max(MIN_ROOM_BYTES);
        match self.room_bytes.filter(|room| self.is_possible && *room < needed) {
            Some(room) => Err(format!(
                "the source would evict keys: it is {} KiB below its maxmemory, and its replies need {} KiB. {ADVICE}",
                room >> 10,
                needed >> 10
            )
            .into()),
            None => Ok(()),
        }
    }

    /// What the source does when it reaches `maxmemory`, as words for a message.
    pub(super) fn effect_of_maxmemory(&self) -> &'static str {
        if self.is_possible { "evict keys" } else { "refuse writes" }
    }

    /// Returns a warning if unread output could use up the source's room while the import is frozen or partitioned.
    /// With `--follow`, `tracking_buffer_bytes` is the output buffer limit for the connection on which the source
    /// reports changed keys.
    pub(super) fn warning(&self, tracking_buffer_bytes: Option<usize>) -> Option<String> {
        let needed = tracking_buffer_bytes.map_or(MIN_ROOM_BYTES, |bytes| bytes.saturating_add(SPARE_ROOM_BYTES));
        let room = self.room_bytes.filter(|room| *room < needed)?;
        Some(format!(
            "warning: the source is {} MiB below its maxmemory, and an import that stalls can take {} MiB. The source may \
             then {}. To rule that out, raise its maxmemory",
            room >> 20,
            needed >> 20,
            self.effect_of_maxmemory()
        ))
    }

    /// Evaluates a new reply to `INFO stats`. Fails if the source has evicted keys since the previous one.
    pub(super) fn check(&mut self, stats: &Value) -> Result<(), Error> {
        let Some(now) = count_in(stats) else {
            return Err(format!("the source no longer answers INFO: {}", stats.problem()).into());
        };
        // If the counter has fallen, `CONFIG RESETSTAT` has reset it, and all evictions that it shows are new.
        let evicted = now.checked_sub(self.count.replace(now).unwrap_or(0)).unwrap_or(now);
        if evicted == 0 {
            return Ok(());
        }
        (self.has_happened, self.suspected_loss) = (true, Some(SuspectedLoss::Evicted));
        Err(NextStep::StartOver.after(format!(
            "the source has evicted {} during the import, which has stopped. The target keeps what was copied, and may \
             have the only copy of some keys. The source needs more free memory. {ADVICE}",
            counted(evicted, "key")
        )))
    }

    /// Sets `suspected_loss` from the note that earlier runs have left. If there is no note, the eviction counter is
    /// compared with 0, because any eviction since the source started may have happened during those runs.
    pub(super) fn continue_from(&mut self, note: Option<&str>) {
        let note = note.map_or_else(|| format!("0 {}", self.run_id), str::to_owned);
        let earlier = note.split_once(' ').filter(|(_, id)| *id == self.run_id).and_then(|it| it.0.parse::<u64>().ok());
        if note == "evicted" {
            self.suspected_loss = Some(SuspectedLoss::Evicted);
        } else if earlier != self.count {
            self.suspected_loss.get_or_insert(SuspectedLoss::Interrupted);
        }
    }

    /// The note for later runs: the counter and the `run_id`, or a word that stands for the current [`SuspectedLoss`].
    /// `None` for [`SuspectedLoss::Uncounted`].
    pub(super) fn note(&self) -> Option<String> {
        match self.suspected_loss {
            None => Some(format!("{} {}", self.count?, self.run_id)),
            Some(SuspectedLoss::Evicted) => Some("evicted".to_owned()),
            Some(SuspectedLoss::Interrupted) => Some("unknown".to_owned()),
            Some(SuspectedLoss::Uncounted) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = "run_id:a maxmemory:5000000 used_memory:4900000 evicted_keys:7";

    fn of(lines: &str) -> Eviction {
        let info = Value::Text(lines.replace(' ', "\r\n").into());
        Eviction::new(&info, &info)
    }

    #[test]
    fn only_a_full_source_that_can_evict_is_refused() {
        for (rest, is_refused) in [
            ("maxmemory_policy:allkeys-lru db0:keys=2,expires=0,avg_ttl=0", true),
            ("maxmemory_policy:volatile-lru db0:keys=2,expires=0,avg_ttl=0 db1:keys=1,expires=1,avg_ttl=9", true),
            ("maxmemory_policy:volatile-lru db0:keys=2,expires=0,avg_ttl=0", false),
            ("maxmemory_policy:noeviction", false),
            ("maxmemory_policy:allkeys-lru role:slave", false),
            ("maxmemory_policy:allkeys-lru mem_not_counted_for_evict:2000000", false),
        ] {
            assert_eq!(of(&format!("{FULL} {rest}")).check_room(0).is_err(), is_refused, "{rest}");
        }
    }

    #[test]
    fn a_later_run_is_in_doubt_unless_the_count_shows_that_nothing_was_evicted() {
        let note = of(FULL).note();
        for (note, info, expected) in [
            (note.as_deref(), FULL, None),
            (note.as_deref(), "run_id:a evicted_keys:8", Some(SuspectedLoss::Interrupted)),
            (note.as_deref(), "run_id:a evicted_keys:0", Some(SuspectedLoss::Interrupted)),
            (note.as_deref(), "run_id:b evicted_keys:7", Some(SuspectedLoss::Interrupted)),
            (note.as_deref(), "run_id:a evicted_keys:7 role:slave maxmemory:9", Some(SuspectedLoss::Uncounted)),
            (note.as_deref(), "", Some(SuspectedLoss::Uncounted)),
            (Some("evicted"), "run_id:b evicted_keys:0", Some(SuspectedLoss::Evicted)),
            (Some("unknown"), "run_id:a evicted_keys:0", Some(SuspectedLoss::Interrupted)),
            // Release 0.2.0 leaves no note.
            (None, "run_id:a evicted_keys:0", None),
            (None, FULL, Some(SuspectedLoss::Interrupted)),
        ] {
            let mut later = of(info);
            later.continue_from(note);
            assert_eq!(later.suspected_loss, expected, "{note:?}, {info}");
        }
    }

    #[test]
    fn the_room_is_without_the_reserves_and_must_hold_an_element() {
        let eviction = of(
            "maxmemory:9000000 used_memory:1000000 maxmemory_reservation:2000000 maxfragmentationmemory_reservation:3000000",
        );
        assert_eq!([3_000_000, 3_000_001].map(|bytes| eviction.check_room(bytes).is_ok()), [true, false]);
    }

    #[test]
    fn any_eviction_is_noted_also_after_a_reset_of_the_count() {
        for (count, has_evicted) in [(7, false), (8, true), (0, false), (1, true)] {
            let mut eviction = of(FULL);
            let has_failed = eviction.check(&Value::Text(format!("evicted_keys:{count}").into())).is_err();
            let is_noted = eviction.note().as_deref() == Some("evicted");
            assert_eq!([has_failed, eviction.has_happened, is_noted], [has_evicted; 3], "{count}");
        }
    }
}
