//! The notes on the memory limits of the members' processes.

use super::answer::{Answer, Answers};

/// The room for writes counts as short below the memory limit divided by this.
const SHORT_DIVISOR: u64 = 64;
/// Clients, or the keys that they track, count as the cause of that if they hold the memory limit divided by this.
const CAUSE_DIVISOR: u64 = 32;

pub(super) fn notes(answers: &Answers) -> Vec<String> {
    let all = || answers.values().flatten();
    let needed = all().filter_map(needed_limit).max();
    all().flat_map(|it| smaller_limit(it, needed).or_else(|| short_room(it)).into_iter().chain(aborted(it))).collect()
}

/// The limit that a member needs for the keys that this one accepts. The default `--max-memory` is half of the limit.
fn needed_limit(answer: &Answer) -> Option<u64> {
    let limit = answer.number("memory_limit")?;
    Some(
        answer.number("maxmemory").filter(|bytes| *bytes > 0).map_or(limit, |bytes| limit.min(bytes.saturating_mul(2))),
    )
}

/// The leader protects only a majority, and a follower cannot refuse an entry.
fn smaller_limit(answer: &Answer, needed: Option<u64>) -> Option<String> {
    let (member, limit, needed) = (answer.field("member")?, answer.number("memory_limit")?, needed?);
    // Even machines of one type differ a little.
    (limit < needed - needed / 20).then(|| {
        format!(
            "member {member} has a memory limit of {} MiB, but the keys that others accept need {} MiB. It exits if it \
             cannot hold them. Give all members the same limit",
            limit >> 20,
            needed >> 20
        )
    })
}

fn short_room(answer: &Answer) -> Option<String> {
    let (member, limit, room) =
        (answer.field("member")?, answer.number("memory_limit")?, answer.number("memory_room")?);
    (room < limit / SHORT_DIVISOR).then(|| {
        let mib = |name| answer.number(name).filter(|bytes| *bytes >= limit / CAUSE_DIVISOR).map(|bytes| bytes >> 20);
        let remedy = match (mib("mem_clients_normal"), mib("mem_tracked_keys"), answer.field("keys_have_copy")) {
            (Some(mib), ..) => format!("Its clients hold {mib} MiB: find them by tot-mem in CLIENT LIST"),
            (_, Some(mib), _) => format!("Tracked keys take {mib} MiB: lower tracking-table-max-keys"),
            (.., Some("1")) => "A backup or a snapshot holds a copy of its keys: wait for its end".to_owned(),
            _ => "Delete keys".to_owned(),
        };
        format!(
            "member {member} has {} MiB left for writes, of a memory limit of {} MiB that other programs may share. \
             {remedy}, or raise the limit",
            room >> 20,
            limit >> 20
        )
    })
}

fn aborted(answer: &Answer) -> impl Iterator<Item = String> {
    answer.pairs("aborted_transfers").into_iter().filter_map(|(follower, limit)| {
        Some(format!(
            "member {} has aborted a snapshot for member {follower}, because writes needed its memory. It tries again. A \
             memory limit of {} MiB would suffice",
            answer.field("member")?,
            limit.parse::<u64>().ok()?.div_ceil(1 << 20)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The notes for members with these values of `memory_limit`, `maxmemory` and `memory_room`, in MiB.
    fn notes_for(members: &[[u64; 3]]) -> Vec<String> {
        let answer = |(sizes, id): (&[u64; 3], u32)| {
            let [limit, max, room] = sizes.map(|mib| mib << 20);
            let info = format!("member:{id}\nmemory_limit:{limit}\nmaxmemory:{max}\nmemory_room:{room}");
            (format!("host:{id}"), Ok(Answer { info }))
        };
        notes(&members.iter().zip(1..).map(answer).collect())
    }

    #[test]
    fn a_member_has_a_note_if_it_cannot_hold_what_the_others_accept() {
        for (large, small, is_noted) in [
            ([2_048, 1_024, 99], [256, 128, 99], true),
            ([2_048, 0, 99], [1_024, 0, 99], true),
            ([2_048, 100, 99], [256, 100, 99], false),
            ([1_000, 500, 99], [980, 490, 99], false),
            ([512, 400, 99], [512, 400, 99], false),
        ] {
            let notes = notes_for(&[large, small]);
            assert_eq!(notes.len(), usize::from(is_noted), "{notes:?}");
            assert!(notes.iter().all(|it| it.starts_with(&format!("member 2 has a memory limit of {} MiB", small[0]))));
        }
    }

    #[test]
    fn a_member_has_a_note_shortly_before_its_room_is_used_up() {
        let notes = notes_for(&[[512, 256, 8], [512, 256, 7]]);
        assert!(notes.len() == 1 && notes[0].starts_with("member 2 has 7 MiB left"), "{notes:?}");
    }

    #[test]
    fn the_note_names_what_has_taken_the_room() {
        for (clients_mib, tracked_mib, has_copy, remedy) in [
            (15, 15, 0, "Delete keys"),
            (16, 0, 1, "Its clients hold 16 MiB"),
            (15, 16, 1, "Tracked keys take 16 MiB"),
            (15, 15, 1, "A backup or a snapshot"),
        ] {
            let [limit, clients, tracked] = [512, clients_mib, tracked_mib].map(|mib: u64| mib << 20);
            let info = format!(
                "member:1\nmemory_limit:{limit}\nmemory_room:0\nmem_clients_normal:{clients}\n\
                 mem_tracked_keys:{tracked}\nkeys_have_copy:{has_copy}"
            );
            assert!(short_room(&Answer { info }).is_some_and(|note| note.contains(remedy)), "{remedy}");
        }
    }
}
