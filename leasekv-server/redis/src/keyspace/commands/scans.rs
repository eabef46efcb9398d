//! The commands that work on a whole database, such as KEYS, SCAN, DBSIZE and FLUSHDB.

use super::arguments::{is, next_value};
use crate::errors::Error;
use crate::glob::try_match;
use crate::keyspace::limits::{CommandResult, Work, push_checked, write_each};
use crate::keyspace::storage::item::Item;
use crate::keyspace::storage::items::Items;
use crate::number::integer;
use crate::reply::Reply;

/// In the log versions in which all members run scripts, KEYS is refused if the database has more keys than this.
const MAX_KEYS: usize = 100_000;
/// A scan with a higher COUNT is [expensive](crate::class). In the log versions in which all members run scripts,
/// its COUNT is lowered to this instead, because those scripts may have stored what they found.
const MAX_CHEAP_COUNT: i64 = 10_000;
const DEFAULT_SCANNED: i64 = 10;

pub(crate) fn keys(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    if items.len() > MAX_KEYS && !items.clock.log_version().has_trials() {
        return Err(Error::new(format!(
            "ERR KEYS looks at all keys at once, and there are more than {MAX_KEYS}: use SCAN"
        )));
    }
    let all = items.iter_from_cursor(0).map(|(_, item)| item);
    let keys = all.filter(|item| items.is_alive(item)).map(|item| item.key());
    write_keys(matching(Some(args[1]), keys, |key| key, reply)?, reply)
}

/// Returns the values whose names match `pattern`; without one, all of them.
///
/// # Errors
/// If the request reaches its time limit. A single long name can take hours with a long pattern.
pub(super) fn matching<T>(
    pattern: Option<&[u8]>,
    all: impl IntoIterator<Item = T>,
    name: impl Fn(&T) -> &[u8],
    reply: &Reply,
) -> Result<Vec<T>, Error> {
    let Some(pattern) = pattern else {
        return Ok(all.into_iter().collect());
    };
    let (mut found, mut work) = (Vec::new(), Work::default());
    let mut spend = |bytes: usize| work.spend(bytes, reply);
    for value in all {
        if try_match(pattern, name(&value), &mut spend)? {
            push_checked(&mut found, value, reply)?;
        }
    }
    Ok(found)
}

fn write_keys(keys: Vec<&[u8]>, reply: &mut Reply) -> CommandResult {
    reply.array(keys.len());
    write_each(keys, reply, |key, reply| reply.bulk(key))
}

/// Runs SCAN. The cursor is the hash of the next key, and hashes are stable and the same on all members. So a scan
/// never misses a key that exists throughout, even if other keys come and go or the client switches to another member.
pub(crate) fn scan(items: &Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let cursor = parse_cursor(items, args[1])?;
    let scan = Scan::parse(&args[2..], Some(Extra::Type), items)?;
    let (found, next) = scan.next_page(items.iter_from_cursor(cursor), |(cursor, _)| *cursor, reply)?;
    let wanted = found.into_iter().map(|(_, item)| item).filter(|item| {
        items.is_alive(item)
            && scan.kind.is_none_or(|kind| item.value().type_name().as_bytes().eq_ignore_ascii_case(kind))
    });
    let keys = matching(scan.pattern, wanted.map(Item::key), |key| key, reply)?;
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    write_keys(keys, reply)
}

pub(super) fn parse_cursor(items: &Items, arg: &[u8]) -> Result<u64, Error> {
    // Scripts in old entries may have stored the error.
    let restored = |text| restored_cursor(text).filter(|_| items.clock.log_version().has_trials());
    let cursor = str::from_utf8(arg).ok().and_then(|text| text.parse().ok().or_else(|| restored(text)));
    cursor.ok_or(Error::constant("ERR invalid cursor"))
}

/// Undoes Lua's `tostring(tonumber(cursor))`, which rounds a cursor of 15 digits to 14, as in `2.8147497671066e+14`.
/// PHP does the same, with a capital `E`.
///
/// Returns the lowest cursor with this text. Cursors are positions in the order of 48-bit hashes, so starting up to ten
/// too early misses nothing, and all but never repeats a key.
fn restored_cursor(text: &str) -> Option<u64> {
    let rounded: f64 = text.parse().ok().filter(|_| text.ends_with("e+14") || text.ends_with("E+14"))?;
    (rounded as u64).checked_sub(5)
}

/// Whether the words of a scan have a COUNT that makes it expensive. A key or a pattern that reads `count` may be taken
/// for the option, which does no harm.
pub(crate) fn has_high_count(args: &[&[u8]]) -> bool {
    args.array_windows().any(|[name, value]| is(name, "count") && integer(value) > Some(MAX_CHEAP_COUNT))
}

/// An option that only one of the scans has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extra {
    Type,
    NoValues,
}

/// The options of SCAN, HSCAN, SSCAN and ZSCAN.
pub(super) struct Scan<'a> {
    count: i64,
    pub(super) pattern: Option<&'a [u8]>,
    kind: Option<&'a [u8]>,
    pub(super) wants_values: bool,
}

impl<'a> Scan<'a> {
    pub(super) fn parse(mut options: &[&'a [u8]], extra: Option<Extra>, items: &Items) -> Result<Scan<'a>, Error> {
        let mut scan = Scan { count: DEFAULT_SCANNED, pattern: None, kind: None, wants_values: true };
        while let Some(name) = options.split_off_first() {
            match (name.to_ascii_lowercase().as_slice(), extra) {
                (b"count", _) => scan.count = integer(next_value(&mut options)?).ok_or(Error::NOT_INTEGER)?,
                (b"match", _) => scan.pattern = Some(next_value(&mut options)?),
                (b"type", Some(Extra::Type)) => scan.kind = Some(next_value(&mut options)?),
                (b"novalues", Some(Extra::NoValues)) => scan.wants_values = false,
                _ => return Err(Error::SYNTAX),
            }
            if scan.count < 1 {
                return Err(Error::SYNTAX);
            }
        }
        if !items.clock.log_version().has_trials() {
            scan.count = scan.count.min(MAX_CHEAP_COUNT);
        }
        Ok(scan)
    }

    /// Takes one page of a scan from `rest`, the remaining values. Returns the page and the next cursor:
    /// the next value's hash, or 0 at the end.
    ///
    /// A cursor cannot point between two values with equal hashes. So they stay on one page, even if it then exceeds
    /// `count`.
    pub(super) fn next_page<T>(
        &self,
        rest: impl Iterator<Item = T>,
        hash: impl Fn(&T) -> u64,
        reply: &Reply,
    ) -> Result<(Vec<T>, u64), Error> {
        let mut found = Vec::new();
        for value in rest {
            if found.len() as i64 >= self.count && found.last().map(&hash) != Some(hash(&value)) {
                return Ok((found, hash(&value)));
            }
            push_checked(&mut found, value, reply)?;
        }
        Ok((found, 0))
    }
}

pub(crate) fn dbsize(items: &Items, _: &[&[u8]], reply: &mut Reply) -> CommandResult {
    reply.count(items.len());
    Ok(())
}

/// Runs RANDOMKEY. `random` selects the key.
pub(crate) fn random_key(items: &Items, random: u64, reply: &mut Reply) -> CommandResult {
    let start = random % u64::max(items.len() as u64, 1);
    let mut all = items.iter_from_index(start as usize).chain(items.iter_from_index(0));
    let found = all.find(|item| items.is_alive(item));
    reply.bulk_or_null(found.map(Item::key));
    Ok(())
}

/// Deletes all keys of one database. This is all that FLUSHDB does, and the first step of FLUSHALL.
pub(crate) fn flush(items: &mut Items, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let is_right = match &args[1..] {
        [] => true,
        [how] => how.eq_ignore_ascii_case(b"async") || how.eq_ignore_ascii_case(b"sync"),
        _ => false,
    };
    if !is_right {
        return Err(Error::SYNTAX);
    }
    items.clear();
    reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_count_values_or_in_old_logs_10_000_and_does_not_part_equal_hashes() {
        let (old, new) = (4, 5);
        for (count, version, with_same_hash, len, next) in [
            (None, new, 1, 10, 10),
            (Some("10000"), old, 1, 10_000, 10_000),
            (Some("10001"), old, 1, 10_000, 10_000),
            (Some("10001"), new, 1, 10_001, 10_001),
            (Some("4"), new, 3, 6, 2),
            (Some("9"), new, 20_000, 10_005, 0),
        ] {
            let options = count.map_or(vec![], |count| vec![&b"count"[..], count.as_bytes()]);
            let mut items = Items::new(0);
            items.clock.upgrade_to(version);
            let scan = Scan::parse(&options, None, &items).expect("valid options");
            let page = scan.next_page(0..10_005, |value| value / with_same_hash, &Reply::discarded(&mut Vec::new()));
            assert_eq!(page.map(|(page, cursor)| (page.len(), cursor)).ok(), Some((len, next)), "{count:?}");
        }
    }

    #[test]
    fn a_rounded_cursor_becomes_the_lowest_that_has_its_text() {
        for (text, cursor) in [
            ("2.8147497671066e+14", Some(281_474_976_710_655)),
            ("2.8147497671066E+14", Some(281_474_976_710_655)),
            ("1e+14", Some(99_999_999_999_995)),
            ("1e+13", None),
            ("1e+15", None),
            ("-1e+14", None),
            ("1.5", None),
        ] {
            assert_eq!(restored_cursor(text), cursor, "{text}");
        }
    }
}
