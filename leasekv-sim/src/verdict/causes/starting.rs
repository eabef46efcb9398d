//! Diagnoses runs in which a replica failed to start or crashed.

use std::time::Duration;

use super::cause::{RuleInput, format_replicas, plural, seconds};
use super::diagnosis::{Diagnosis, Finding};
use super::guess::Guess;
use super::kind::CauseKind;
use crate::protocol::stderr;
use crate::record::observed::{Death, ObservedReplica};
use leasekv::id::Id;

/// A replica counts as slow to start if its `hello` comes after the clients begin, and this long after a peer's message.
const SLOW_START: Duration = Duration::from_secs(1);

/// Finds replicas that died before sending their startup message (`hello`).
pub(super) fn crash_at_start(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let crashed = dead(input, |replica| replica.hello.is_none());
    let (first, death) = crashed.first()?;
    let others = match crashed.len() {
        1 => String::new(),
        count => format!(" and {} more", count - 1),
    };
    let start = match was_restarted(first) {
        true => "when it was restarted",
        false => "at startup",
    };
    let text = format!(
        "replica {}{others} crashed {start}, before sending a hello ({}){}",
        first.id,
        death.reason,
        last_words(death),
    );
    Some(crash_cause(CauseKind::CrashAtStart, text, &crashed))
}

/// Finds replicas that died after sending `hello`. This includes replicas that the simulator killed for sending a
/// datagram that was empty or not UTF-8.
pub(super) fn crash(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let crashed = dead(input, |replica| replica.hello.is_some());
    let (first, death) = crashed.first()?;
    let at = seconds(death.time);
    let others = match crashed.len() {
        1 => String::new(),
        count => format!(", the first of {count}"),
    };
    let text = match death.sent_unreadable {
        true => format!("replica {} was closed at {at}{others}: its datagram is {}", first.id, death.reason),
        false if death.exit_code == Some(0) => format!(
            "replica {} exited at {at}{others} with status 0, though a replica must run until it is killed{}",
            first.id,
            last_words(death),
        ),
        false => {
            format!("replica {} crashed at {at}{others} ({}){}", first.id, death.reason, last_words(death))
        }
    };
    Some(crash_cause(CauseKind::Crash, text, &crashed))
}

/// Finds replicas that are alive but never send `hello`. Without a `hello`, the simulator delivers nothing to them.
pub(super) fn no_hello(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let silent =
        |replica: &&ObservedReplica| replica.hello.is_none() && replica.death.is_none() && !was_restarted(replica);
    let silent: Vec<&ObservedReplica> = input.observed.replicas.iter().filter(silent).collect();
    // Do not blame the replicas if the run ended before they had time to send `hello`.
    let contacted = silent.iter().any(|replica| replica.contacted_before_hello.is_some());
    if silent.is_empty() || !(contacted || input.duration >= input.config.start_wait) {
        return None;
    }
    if crash_at_start(input).is_some() && !contacted {
        return None;
    }
    let ids: Vec<Id> = silent.iter().map(|replica| replica.id).collect();
    let who = match ids.len() == input.config.replicas {
        true => "no replica ever sent a hello".to_owned(),
        false => format!("{} never sent a hello", format_replicas(&ids)),
    };
    let tried = silent.iter().find_map(|it| Some((it.id, it.instead_of_hello.as_ref()?)));
    let why = match tried {
        Some((id, why)) => format!("the first message of {id} is {why}"),
        None => "a replica must send it first, because it receives nothing until then".to_owned(),
    };
    let text = format!("{who}: {why}");
    let evidence = silent.iter().filter_map(|replica| {
        let (time, by) = replica.contacted_before_hello?;
        let text = format!("{by} sent {} a message, which was not delivered", replica.id);
        Some(Finding::at(time, Some(replica.id), None, text))
    });
    Some(Diagnosis::new(CauseKind::NoHello, text).with_evidence(evidence, 0))
}

/// Finds replicas that send no `hello` after a restart. If the run passed anyway, the diagnosis is only a hint.
pub(super) fn no_second_hello(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let silent = |replica: &&ObservedReplica| {
        let lives = replica.death.is_none() && replica.killed.is_none();
        let had_time = input.duration >= replica.started + input.config.start_wait;
        was_restarted(replica) && replica.hello.is_none() && lives && had_time
    };
    let silent: Vec<&ObservedReplica> = input.observed.replicas.iter().filter(silent).collect();
    let first = silent.iter().min_by_key(|replica| replica.started)?;
    let ids: Vec<Id> = silent.iter().map(|replica| replica.id).collect();
    let text = format!(
        "{} sent no hello after a restart (the first at {}): a replica receives nothing until it does",
        format_replicas(&ids),
        seconds(first.started),
    );
    let evidence = silent.iter().map(|replica| {
        let text = format!("{} is restarted, and sends no hello", replica.id);
        Finding::at(replica.started, Some(replica.id), None, text)
    });
    let cause = Diagnosis::new(CauseKind::NoSecondHello, text).with_evidence(evidence, silent.len() as u64);
    Some(Diagnosis { hint: !input.failed(), ..cause })
}

/// Finds replicas that do not exit after a SIGTERM.
pub(super) fn ignores_sigterm(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let all = input.observed.replicas.iter();
    let stubborn: Vec<_> = all.filter_map(|it| Some((it.id, it.ignored_sigterm?))).collect();
    let (_, first) = stubborn.iter().min_by_key(|(_, time)| *time)?;
    let ids: Vec<Id> = stubborn.iter().map(|(id, _)| *id).collect();
    let text = format!(
        "{} did not exit on SIGTERM and had to be killed (the first at {}): a replica has half a second to shut down",
        format_replicas(&ids),
        seconds(*first),
    );
    let evidence = stubborn.iter().map(|(id, time)| {
        let text = format!("{id} is killed, because it does not exit");
        Finding::at(*time, Some(*id), None, text)
    });
    Some(Diagnosis::hint(CauseKind::IgnoresSigterm, text).with_evidence(evidence, stubborn.len() as u64))
}

/// Whether a replica has been restarted.
fn was_restarted(replica: &ObservedReplica) -> bool {
    !replica.started.is_zero()
}

/// Finds replicas that were sent a message before they had announced themselves with `hello`. The university course's
/// rules count such a replica as dead.
///
/// The diagnosis says either that the replica started too slowly, or that a peer did not give it enough time to start.
pub(super) fn late_hello(input: &RuleInput<'_>) -> Option<Diagnosis> {
    let late = input.observed.replicas.iter().filter_map(|replica| {
        let (early, by) = replica.contacted_before_hello?;
        Some((replica, replica.hello?, early, by))
    });
    let mut late: Vec<_> = late.collect();
    late.sort_by_key(|(_, _, early, _)| *early);
    let (first, hello, early, by) = late.first()?;
    let ids: Vec<Id> = late.iter().map(|it| it.0.id).collect();
    let speaker = input.observed.replicas.iter().find(|it| it.id == *by);
    let is_hasty = speaker.is_some() && *hello < input.config.start_wait.max(*early + SLOW_START);
    let last_hello = late.iter().map(|it| it.1).max()?;
    let wait = match last_hello.saturating_sub(speaker.and_then(|it| it.hello).unwrap_or(*early)).as_secs() {
        0 => "a second".to_owned(),
        whole => format!("{} seconds", whole + 1),
    };
    let advice = format!("wait {wait} before the first message after the hello");
    let guess = is_hasty.then(|| Guess::new("the others only need time to start", &advice));
    let text = match is_hasty {
        true => format!(
            "replica {by} sent a message too early: to {} at {}, whose hello came at {}. A replica that is sent a \
             message before its hello counts as dead, here {}",
            first.id,
            seconds(*early),
            seconds(*hello),
            format_replicas(&ids),
        ),
        false => format!(
            "{} sent {} hello too late: {by} sent {} a message at {}, its hello came at {}; it counts as dead, and \
             no client asks it",
            format_replicas(&ids),
            if ids.len() == 1 { "its" } else { "their" },
            first.id,
            seconds(*early),
            seconds(*hello),
        ),
    };
    let evidence = late.iter().map(|(replica, hello, early, by)| {
        let text = format!(
            "{by} sent {0} a message {1} before the hello of {0}",
            replica.id,
            seconds(hello.saturating_sub(*early))
        );
        Finding::at(*early, Some(replica.id), None, text)
    });
    let count = late.len() as u64;
    Some(Diagnosis::new(CauseKind::LateHello, text).with_guess(guess).with_evidence(evidence, count))
}

/// Returns the replicas that died unexpectedly and pass the filter `which`, earliest death first.
fn dead<'a>(input: &RuleInput<'a>, which: impl Fn(&ObservedReplica) -> bool) -> Vec<(&'a ObservedReplica, &'a Death)> {
    let all = input.observed.replicas.iter();
    let dead = all.filter_map(|replica| Some((replica, replica.death.as_ref()?)));
    let mut dead: Vec<_> = dead.filter(|(replica, _)| which(replica)).collect();
    dead.sort_by_key(|(_, death)| death.time);
    dead
}

/// The last lines of a dead replica. Those of stdout count only after an exit, because a signal loses what is buffered.
fn last_output(death: &Death) -> &[String] {
    if death.exit_code.is_some() { &death.stderr_tail } else { stderr::split(&death.stderr_tail).0 }
}

/// Says what a replica printed before its death, with the leading punctuation: the error and its place, or else the last
/// line of each stream.
fn last_words(death: &Death) -> String {
    let (on_stderr, on_stdout) = stderr::split(last_output(death));
    let place = |lines| stderr::location(lines).map(|it| format!("at line {} of {}", it.line, it.file));
    let error = stderr::error_line(on_stderr).unwrap_or_else(|| "nothing on stderr".to_owned());
    let printed = stderr::error_line(on_stdout).map(|line| match place(on_stdout) {
        Some(place) => format!("; it printed on stdout an error {place}: {line}"),
        None if stderr::has_error(on_stdout) => format!("; it printed on stdout: {line}"),
        None => format!("; it last printed on stdout: {line}"),
    });
    let place = place(on_stderr).map_or_else(String::new, |it| format!(", {it}"));
    format!("{place}: {error}{}", printed.unwrap_or_default())
}

/// Builds the diagnosis for crashed replicas. It lists each crash, and quotes the first crashed replica's last output.
fn crash_cause(kind: CauseKind, text: String, crashed: &[(&ObservedReplica, &Death)]) -> Diagnosis {
    let evidence = crashed.iter().map(|(replica, death)| {
        let said = match stderr::split(&death.stderr_tail).0.len() {
            0 => "nothing on stderr".to_owned(),
            count => format!("{} on stderr", plural(count as u64, "last line")),
        };
        let text = format!("{} exited: {}; {said}", replica.id, death.reason);
        Finding::at(death.time, Some(replica.id), None, text)
    });
    let words = crashed.first().map(|(_, death)| last_output(death).to_vec());
    Diagnosis {
        quote: words.unwrap_or_default(),
        ..Diagnosis::new(kind, text).with_evidence(evidence, crashed.len() as u64)
    }
}
