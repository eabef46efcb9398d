//! Decides which messages a page shows separately, and which ones it groups into bands.
//!
//! A message storm has hundreds of thousands of messages, too many for the HTML page. So similar messages are merged
//! into a *band*, which keeps only the first message, the last one and a count. Messages are similar if they are close
//! in time and have the same sender, receiver, type and outcome (such as delivered or lost).
//!
//! As far as space allows, the most informative messages are shown separately: each request's first and last attempt,
//! the answer that completed the request, and failures.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::Serialize;

use crate::record::journal::{Effect, Fate, Message};
use leasekv::id::Id;

/// The HTML page merges similar messages that fall into the same time window. These window sizes, in nanoseconds, are
/// tried in order until the page is small enough.
const WINDOWS_NS: [u64; 6] = [20_000_000, 100_000_000, 500_000_000, 2_000_000_000, 10_000_000_000, u64::MAX];
/// The HTML page draws up to this many similar messages one by one. Larger groups are merged.
const MAX_UNMERGED: usize = 3;

/// The messages that the HTML page shows, either individually or merged into groups ("bands").
#[derive(Debug)]
pub(super) struct Selection {
    /// The messages that are shown separately, by their indices in the trace.
    pub(super) kept: Vec<usize>,
    /// Groups of similar messages, for all messages that are not shown separately.
    pub(super) bands: Vec<Band>,
}

/// A group of similar messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Band {
    /// The group's first message, as an index into `Selection::kept`.
    pub(super) first: usize,
    /// The group's last message, as an index into `Selection::kept`.
    pub(super) last: usize,
    /// The number of messages in the group, including the first and the last one.
    pub(super) count: usize,
}

/// The properties that messages must share to be merged: sender, receiver, type, fate (such as delivered or lost), what
/// an answer means to its client (such as a retry), and the number of the time window in `merge_in_windows`.
type GroupKey<'a> = (Id, Id, &'a str, Fate, Option<Effect>, u64);

/// Selects the messages that the HTML page draws individually, and merges the rest into groups. `limit` is a soft limit
/// on the number of selected messages.
pub(super) fn choose(messages: &[Message], limit: usize) -> Selection {
    if messages.len() <= limit {
        return Selection { kept: (0..messages.len()).collect(), bands: Vec::new() };
    }
    let informative = informative(messages, limit / 2);
    let mut chosen = None;
    for window in WINDOWS_NS {
        let tried = merge_in_windows(messages, &informative, window);
        let enough = tried.kept.len() <= limit;
        chosen = Some(tried);
        if enough {
            break;
        }
    }
    let mut chosen = chosen.expect("there is at least one window");
    // Even after merging, there may be too many messages. Drop the excess.
    chosen.kept.truncate(2 * limit);
    let size = chosen.kept.len();
    chosen.bands.retain(|band| band.last < size);
    chosen
}

/// Selects at most `limit` messages that are worth drawing individually:
/// - each client request's first attempt, last attempt and successful attempt
/// - undelivered messages, and answers that are wrong, duplicate or unexpected
fn informative(messages: &[Message], limit: usize) -> HashSet<usize> {
    let mut attempts: HashMap<u32, (&str, &str)> = HashMap::new();
    let mut mids: HashSet<&str> = HashSet::new();
    let mut failed = Vec::new();
    for (position, message) in messages.iter().enumerate() {
        let mid = message.mid.as_deref();
        if let (Some(request), Some(mid)) = (message.request, mid) {
            attempts.entry(request).or_insert((mid, mid)).1 = mid;
        }
        match (message.effect, message.fate) {
            (Some(Effect::Completed), _) => mids.extend(mid),
            (Some(Effect::Duplicate | Effect::Wrong | Effect::Unexpected), _) => {
                mids.extend(mid);
                failed.push(position);
            }
            (_, Fate::Delivered | Fate::UnderWay) => {}
            _ => failed.push(position),
        }
    }
    mids.extend(attempts.values().flat_map(|(first, last)| [*first, *last]));
    let of_them = messages.iter().enumerate();
    let of_them = of_them.filter(|(_, it)| it.mid.as_deref().is_some_and(|it| mids.contains(it)));
    let all = of_them.map(|(position, _)| position).take(limit / 2);
    let mut telling: HashSet<usize> = all.collect();
    // If there are too many undelivered messages and bad answers, keep only the earliest and the latest ones.
    let half = limit / 4;
    if failed.len() > 2 * half {
        failed.drain(half..failed.len() - half);
    }
    telling.extend(failed);
    telling
}

fn merge_in_windows(messages: &[Message], informative: &HashSet<usize>, window: u64) -> Selection {
    let mut groups: HashMap<GroupKey<'_>, (usize, Vec<usize>)> = HashMap::new();
    for (position, it) in messages.iter().enumerate() {
        let key = (it.from, it.to, it.kind.as_str(), it.fate, it.effect, it.time_ns / window);
        let (count, some) = groups.entry(key).or_default();
        *count += 1;
        // Store only the group's first few messages and its latest one. That is enough to draw a small group in full,
        // and a large group by its first and last message.
        if some.len() > MAX_UNMERGED {
            some.pop();
        }
        some.push(position);
    }
    let mut positions: HashSet<usize> = informative.clone();
    let mut ends = Vec::new();
    for (count, some) in groups.values() {
        match (some.first(), some.last()) {
            (Some(first), Some(last)) if *count > MAX_UNMERGED => {
                positions.extend([first, last]);
                ends.push((*first, *last, *count));
            }
            _ => positions.extend(some),
        }
    }
    let mut kept: Vec<usize> = positions.into_iter().collect();
    kept.sort_unstable();
    let on_page: BTreeMap<usize, usize> = kept.iter().enumerate().map(|(at, it)| (*it, at)).collect();
    ends.sort_unstable();
    let bands =
        ends.into_iter().map(|(first, last, count)| Band { first: on_page[&first], last: on_page[&last], count });
    Selection { bands: bands.collect(), kept }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::value::RawValue;

    fn message(number: usize, kind: &str, fate: Fate) -> Message {
        Message {
            number,
            time_ns: number as u64 * 10_000,
            sent_ns: None,
            arrived_ns: None,
            from: Id(0),
            to: Id(1),
            kind: kind.to_owned(),
            fate,
            copy_of: None,
            mid: None,
            request: None,
            effect: None,
            data: RawValue::from_string("1".to_owned()).unwrap(),
        }
    }

    #[test]
    fn few_messages_are_all_there() {
        let few: Vec<Message> = (0..10).map(|n| message(n, "a", Fate::Delivered)).collect();
        let chosen = choose(&few, 10);
        assert_eq!(chosen.kept, (0..10).collect::<Vec<_>>());
        assert_eq!(chosen.bands, []);
    }

    #[test]
    fn what_repeats_is_a_band_and_what_failed_stays() {
        let mut many: Vec<Message> = (0..100_000).map(|n| message(n, "beat", Fate::Delivered)).collect();
        many[500].fate = Fate::Lost;
        many[70_000].kind = "rare".to_owned();
        many[80_000] = Message {
            mid: Some("m".to_owned()),
            request: Some(3),
            kind: "get".to_owned(),
            ..message(80_000, "get", Fate::Delivered)
        };
        let chosen = choose(&many, 1_000);
        assert!(chosen.kept.len() <= 1_000);
        for position in [0, 500, 70_000, 80_000, 99_999] {
            assert!(chosen.kept.contains(&position), "{position}");
        }
        let told: usize = chosen.bands.iter().map(|band| band.count).sum();
        assert_eq!(told, 100_000 - 3, "every other message is in a band");
        for band in &chosen.bands {
            assert!(band.first < band.last && band.last < chosen.kept.len());
        }
    }
}
