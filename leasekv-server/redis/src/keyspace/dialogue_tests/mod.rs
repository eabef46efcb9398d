//! Dialogues that reach the options, bounds and errors of the data commands.
//!
//! The replies are those of Redis 7.4. Where `docs/server/commands.md` says so, they are those of Redis 7.0 or 8.
//!
//! | line | meaning |
//! | --- | --- |
//! | `request → reply` | a request without notifications. `''` is an empty word, and a reply may end with `…` |
//! | `request → reply ⚑ event key, …` | a request with these notifications |
//! | `lua script → reply` | `EVAL` without keys |
//! | `sleep ms` | lets time pass. A dialogue begins 5,000 s after 1970 |
//! | `hello 3` | switches from RESP2 to RESP3 |
//! | `events letters` | sets `notify-keyspace-events`, which is `AE` at first |
//!
//! Besides the manual's examples, these replies of 7.0 are kept:
//!
//! - `OBJECT ENCODING` says `quicklist` for a short list and `hashtable` for a small set of strings, where 7.4 says
//!   `listpack`. So such a set does not keep the order of insertion. A small hash whose fields have TTLs is a
//!   `listpack`, not a `listpackex`.
//! - Some invalid arguments are accepted, as in `BITCOUNT missing 0`, and some errors have their old texts, such as
//!   that of an unbalanced `XREAD`.
//! - `COMMAND INFO` gives `BLPOP` and its relatives the flag `noscript`, although scripts may call them.

mod collections;
mod keys;
mod libraries;
mod queues;
mod sorted_sets;
mod streams;
mod strings;

use super::Keyspace;
use super::events::Setting;
use super::execution::trial_tests::commit;
use super::tests::{check, restore, snapshot_chunks};
use crate::database::split_prefix;
use crate::{Protocol, Reply, find_write, look_up};

/// Runs a dialogue. Unless that leaves much data, runs it again, and restores a snapshot before each line.
fn play(dialogue: &str) {
    for restores in [false, true] {
        let (mut keyspace, mut protocol, mut wrong) = (Keyspace::latest(1), Protocol::Resp2, String::new());
        let mut clock = keyspace.clock();
        clock.advance_to(1_000_000);
        clock.set_unix_time(5_000_000);
        keyspace.set_clock(clock);
        set_events(&mut keyspace, "AE");
        for line in dialogue.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")) {
            if restores {
                check(&keyspace);
                keyspace = restore(&snapshot_chunks(&keyspace, 1 << 16)).expect("a valid snapshot");
            }
            match (line.split_once(" → "), line.split_once(' ').unwrap_or((line, ""))) {
                (Some((request, expected)), _) => {
                    let got = ask(&mut keyspace, protocol, request) + &take_events(&keyspace);
                    if !expected.strip_suffix(" …").map_or(got == expected, |start| got.starts_with(start)) {
                        wrong += &format!("\n{line}\n    but got {got}");
                    }
                }
                (None, ("sleep", ms)) => keyspace.set_time(keyspace.time_ms() + ms.parse::<u64>().expect("a number")),
                (None, ("hello", "3")) => protocol = Protocol::Resp3,
                (None, ("events", letters)) => set_events(&mut keyspace, letters),
                _ => panic!("no reply in: {line}"),
            }
        }
        assert!(wrong.is_empty(), "with snapshots: {restores}{wrong}");
        check(&keyspace);
        if keyspace.key_bytes() > 10_000 {
            break;
        }
    }
}

fn set_events(keyspace: &mut Keyspace, letters: &str) {
    keyspace.replicated.databases.set_event_setting(Setting::parse(letters.as_bytes()).expect("known letters"));
}

fn ask(keyspace: &mut Keyspace, protocol: Protocol, request: &str) -> String {
    let args: Vec<&[u8]> = match request.strip_prefix("lua ") {
        Some(script) => vec![b"eval", script.as_bytes(), b"0"],
        None => request.split(' ').map(|word| if word == "''" { "" } else { word }.as_bytes()).collect(),
    };
    let words = split_prefix(&args).1;
    let spec = find_write(words[0]).unwrap_or_else(|| look_up(words).expect("a command"));
    keyspace.channels().by_pattern.entry(b"*"[..].into()).or_default().insert(1);
    let mut bytes = Vec::new();
    let mut reply = Reply::new(protocol, &mut bytes);
    match spec.name {
        "eval" => drop(commit(keyspace, |trial| trial.request(spec, &args, &mut reply))),
        _ => keyspace.write(spec, &args, &mut reply),
    }
    let mut rest = &bytes[..];
    let reply = take_reply(&mut rest);
    assert!(rest.is_empty(), "{request}: more than one reply in {}", bytes.escape_ascii());
    reply
}

/// Shows bulk strings bare, collections in brackets, and a null array as `*nil`. All else keeps its first byte.
fn take_reply(rest: &mut &[u8]) -> String {
    let line_len = memchr::memmem::find(rest, b"\r\n").expect("a line");
    let mut take = |len: usize| printable(&rest.split_off(..len + 2).expect("a whole reply")[..len]);
    let line = take(line_len);
    match line.split_at(1) {
        ("_", _) | ("$", "-1") => "nil".to_owned(),
        ("*", "-1") => "*nil".to_owned(),
        ("$", "0") => take(0) + "''",
        ("$", len) => take(len.parse().expect("a length")),
        (kind @ ("*" | "~" | "%"), len) => {
            let len = len.parse::<usize>().expect("a length") * if kind == "%" { 2 } else { 1 };
            let elements: Vec<_> = (0..len).map(|_| take_reply(rest)).collect();
            format!("{}[{}]", kind.trim_matches('*'), elements.join(" "))
        }
        _ => line,
    }
}

fn printable(bytes: &[u8]) -> String {
    let show = |&byte: &u8| match byte {
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    bytes.iter().map(show).collect()
}

/// Shows the notifications since the last call, such as ` ⚑ xadd s ×3, #1 del k`.
fn take_events(keyspace: &Keyspace) -> String {
    let taken = keyspace.channels().take_messages();
    let messages = Vec::from_iter(taken.iter().map(|(_, channel, text)| (channel, text)));
    let show = |equal: &[(&[u8], &[u8])]| {
        let event = printable(equal[0].0).replace("__keyevent@0__:", "").replace("__keyevent@", "#");
        let times = if equal.len() > 1 { format!(" ×{}", equal.len()) } else { String::new() };
        format!("{} {}{times}", event.replace("__:", " "), printable(equal[0].1))
    };
    let events: Vec<_> = messages.chunk_by(|a, b| a == b).map(show).collect();
    if events.is_empty() { String::new() } else { format!(" ⚑ {}", events.join(", ")) }
}
