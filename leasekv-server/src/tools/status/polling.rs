//! Polls the servers until the cluster is healthy or the timeout passes.
//!
//! Each address is polled by its own thread, so a frozen member or a slow DNS lookup does not hold up the others.
//! Members that appear in a reply are polled too. The main thread keeps the latest result from each address, and
//! evaluates them all whenever one arrives. A healthy report ends the polling early. Any other report is returned only
//! at the timeout, so that a brief problem, such as an election, has time to clear.

use std::collections::BTreeMap;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use super::answer::{Answer, Answers, Failure};
use super::{Candidate, Report, Verdict, judging, stopping};
use crate::server::config::settings::Settings;
use crate::server::outbound::asking::{MAX_ADDRESSES, TIMEOUT, explain_error};
use crate::server::outbound::remote::{Breakage, ErrorReply, RequestError, Server};
use crate::server::session::commands::members::COMMAND;

/// The pause between two polls of one server.
const INTERVAL: Duration = Duration::from_millis(200);
/// A server whose latest reply is older than this counts as silent. This is also how long the first evaluation waits
/// for addresses that have not replied, and how long [`SlowCommits`] remembers a slow commit.
const MAX_AGE: Duration = Duration::from_secs(2);
/// Polling does not end early while an entry has been uncommitted for at least this long, because its commit may turn
/// out to be slow.
const QUICK_COMMIT_MS: u64 = 100;

/// Asks the servers in `at`, and the members that they name, until the cluster is healthy or `timeout` has passed.
/// With a `candidate`, waits until that member may be stopped instead.
///
/// # Errors
///
/// If all servers that reply refuse the request, as for a wrong password, or if no thread can be started.
pub(crate) fn ask(
    mut at: Vec<String>,
    candidate: Option<&Candidate>,
    settings: &Settings,
    timeout: Duration,
) -> Result<Report, String> {
    at.extend(candidate.and_then(|candidate| candidate.addresses.first().cloned()));
    let began = Instant::now();
    let (sender, results) = sync_channel(MAX_ADDRESSES);
    let (mut answers, mut answered_at) = (Answers::new(), BTreeMap::new());
    let mut commits = SlowCommits::default();
    loop {
        for address in std::mem::take(&mut at) {
            if answers.len() < MAX_ADDRESSES && !answers.contains_key(&address) {
                answers.insert(address.clone(), Err(Failure::Silent));
                let (settings, sender) = (settings.clone(), sender.clone());
                let started = thread::Builder::new().spawn(move || poll(&address, &settings, &sender));
                started.map_err(|error| format!("cannot start a thread: {error}"))?;
            }
        }
        if let Ok((address, result)) = results.recv_timeout(INTERVAL.min(timeout.saturating_sub(began.elapsed()))) {
            at.extend(result.iter().flat_map(Answer::members).map(|member| member.address.to_owned()));
            answered_at.insert(address.clone(), Instant::now());
            answers.insert(address, result);
        }
        for (address, result) in &mut answers {
            if result.is_ok() && answered_at[address].elapsed() > MAX_AGE {
                *result = Err(Failure::Silent);
            }
        }
        let is_timed_out = began.elapsed() >= timeout;
        let lacks_answers = answered_at.len() < answers.len() || at.iter().any(|it| !answers.contains_key(it));
        if !is_timed_out && lacks_answers && began.elapsed() < MAX_AGE {
            continue;
        }
        if answers.values().all(Result::is_err)
            && let Some(Err(Failure::Refused { reason, .. })) =
                answers.values().find(|result| matches!(result, Err(Failure::Refused { .. })))
        {
            return Err(reason.clone());
        }
        if let Some(permission) = candidate.map(|candidate| stopping::judge(candidate, &answers)) {
            if permission.may_stop || is_timed_out {
                return Ok(Report { permission: Some(permission), ..judging::judge(&answers) });
            }
            continue;
        }
        let wait_ms = answers.values().flatten().filter_map(|answer| answer.number("commit_wait_ms")).max();
        if let Some(report) = commits.conclude(judging::judge(&answers), wait_ms, began.elapsed(), is_timed_out) {
            return Ok(report);
        }
    }
}

/// Prevents a healthy verdict between two slow commits.
///
/// `commit_wait_ms` is the age of the leader's oldest uncommitted entry, so it drops with each commit. If every commit
/// takes three seconds, successive polls may see 2900, 100 and 300 ms, and the low values look healthy. So the last
/// report with a slow commit is kept for [`MAX_AGE`]. During that time polling continues, and at the timeout the kept
/// report replaces a healthy one.
#[derive(Default)]
struct SlowCommits {
    /// The last report with a slow commit, and when it was made.
    last_seen: Option<(Duration, Report)>,
}

impl SlowCommits {
    /// Returns the final report; `None` if the servers must be asked again. `report` is the current evaluation, and
    /// `wait_ms` the highest `commit_wait_ms` of any server. `now` is the time since polling began, and `is_timed_out`
    /// is true once the timeout has passed.
    fn conclude(&mut self, report: Report, wait_ms: Option<u64>, now: Duration, is_timed_out: bool) -> Option<Report> {
        self.last_seen.take_if(|(at, _)| now >= *at + MAX_AGE);
        let is_healthy = report.verdict == Verdict::Healthy;
        if is_timed_out || is_healthy && self.last_seen.is_none() && wait_ms < Some(QUICK_COMMIT_MS) {
            return Some(self.last_seen.take().filter(|_| is_healthy).map_or(report, |(_, report)| report));
        }
        if wait_ms >= Some(judging::SLOW_COMMIT_MS) {
            self.last_seen = Some((now, report));
        }
        None
    }
}

/// Polls one server until it rejects the tool's requests, or the receiver of `results` is dropped.
fn poll(address: &str, settings: &Settings, results: &SyncSender<(String, Result<Answer, Failure>)>) {
    let mut connection = None;
    loop {
        let result = request(&mut connection, address, settings).map_err(|error| failure(error, address));
        let is_refused = matches!(result, Err(Failure::Refused { .. }));
        if results.send((address.to_owned(), result)).is_err() || is_refused {
            return;
        }
        thread::sleep(INTERVAL);
    }
}

fn request(connection: &mut Option<Server>, address: &str, settings: &Settings) -> Result<Answer, RequestError> {
    let mut server = connection.take().map_or_else(|| Server::resolve_and_connect(address, settings, TIMEOUT), Ok)?;
    let info = server.info(&["server", "clients", "memory", "persistence", "replication", "keyspace"])?;
    let answer = Answer { info };
    // The standalone port lacks this field, and its refusal of `LIST` tells the operator which port to use.
    if answer.field("member0").is_none() {
        match server.request(&[COMMAND, "LIST"]) {
            Err(RequestError::Reply(error)) if matches!(ErrorReply::parse(&error), ErrorReply::Moved(_)) => {}
            reply => drop(reply?),
        }
    }
    *connection = Some(server);
    Ok(answer)
}

fn failure(error: RequestError, address: &str) -> Failure {
    match error {
        RequestError::Connection(_, Breakage::Silent) => Failure::Silent,
        RequestError::Connection(problem, _) | RequestError::Tls(problem) => {
            Failure::Unavailable(format!("unreachable: {problem}"))
        }
        RequestError::Reply(error) => match ErrorReply::parse(&error) {
            ErrorReply::NotReady | ErrorReply::TryAgain(_) | ErrorReply::TooManyClients => {
                Failure::Unavailable(format!("not ready: {error}"))
            }
            ErrorReply::NoPermission => {
                let reason = format!("the server at {address}: {error}. `status` needs +info +leasekv.member");
                Failure::Refused { reason, is_wrong_password: false }
            }
            kind => Failure::Refused {
                reason: explain_error(&error, address),
                is_wrong_password: kind == ErrorReply::WrongPassword,
            },
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the leader's wait in each second up to the timeout. Returns the second of the report, and its verdict.
    fn conclusion(waits_ms: [u64; 6]) -> Option<(u64, Verdict)> {
        let mut commits = SlowCommits::default();
        (0..).zip(waits_ms).find_map(|(second, wait_ms)| {
            let verdict = if wait_ms < judging::SLOW_COMMIT_MS { Verdict::Healthy } else { Verdict::Problem };
            let report =
                Report { rows: Vec::new(), notes: Vec::new(), verdict, reason: String::new(), permission: None };
            let report = commits.conclude(report, Some(wait_ms), Duration::from_secs(second), second == 5)?;
            Some((second, report.verdict))
        })
    }

    #[test]
    fn a_short_wait_between_slow_commits_is_not_healthy() {
        assert_eq!(conclusion([500, 1_500, 10, 1_010, 2_010, 10]), Some((5, Verdict::Problem)));
    }

    #[test]
    fn commits_that_are_not_slow_or_no_longer_slow_are_healthy() {
        assert_eq!(conclusion([10; 6]), Some((0, Verdict::Healthy)));
        assert_eq!(conclusion([300; 6]), Some((5, Verdict::Healthy)));
        assert_eq!(conclusion([1_500, 10, 10, 10, 10, 10]), Some((2, Verdict::Healthy)));
    }

    #[test]
    fn a_wait_is_quick_below_100_ms_and_a_slow_one_is_remembered_for_two_seconds() {
        assert_eq!(conclusion([100, 99, 0, 0, 0, 0]), Some((1, Verdict::Healthy)));
        assert_eq!(conclusion([999, 0, 0, 0, 0, 0]), Some((1, Verdict::Healthy)));
        let mut commits = SlowCommits::default();
        let ends = [(0, 1_000), (1_999, 0), (2_000, 0)].map(|(ms, wait_ms)| {
            let report = Report {
                rows: Vec::new(),
                notes: Vec::new(),
                verdict: Verdict::Healthy,
                reason: String::new(),
                permission: None,
            };
            commits.conclude(report, Some(wait_ms), Duration::from_millis(ms), false).is_some()
        });
        assert_eq!(ends, [false, false, true]);
    }

    #[test]
    fn only_a_refusal_of_this_tool_says_nothing_about_a_server() {
        use RequestError::{Connection, Reply, Tls};
        for (error, start) in [
            (Connection(String::new(), Breakage::Silent), "Silent"),
            (Connection(String::new(), Breakage::Other), "Unavailable(\"unreachable"),
            (Tls("it uses TLS".into()), "Unavailable(\"unreachable"),
            (Reply("LOADING".into()), "Unavailable(\"not ready"),
            (Reply("TRYAGAIN later".into()), "Unavailable(\"not ready"),
            (Reply("ERR max number of clients reached".into()), "Unavailable(\"not ready"),
            (Reply("NOPERM".into()), "Refused { reason: \"the server at a:1: NOPERM. `status` needs"),
            (Reply("WRONGPASS".into()), "Refused { reason: \"the server at a:1 needs its password"),
        ] {
            let found = format!("{:?}", failure(error, "a:1"));
            assert!(found.starts_with(start), "{found}");
        }
    }
}
