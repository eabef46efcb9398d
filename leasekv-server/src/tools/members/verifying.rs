//! `member verify`: compares the keys of all members at one index of the log.
//!
//! Members apply the log at different speeds, so their current keys cannot be compared while clients write. But
//! replicas that have applied the same entries must have the same keys. So the comparison has these steps:
//!
//! 1. The leader appends a checkpoint entry to the log. Each member that applies it keeps a frozen view of its keys at
//!    that index.
//! 2. Each member is asked for a *summary*: its number of keys, and one digest for each *bucket*. The keys are divided
//!    into buckets by their hash, in the same way on all members.
//! 3. If the summaries differ, each member is asked for the digests of the individual keys in a few of the differing
//!    buckets, so that the report can give examples.
//! 4. The members are asked to release the checkpoint.
//!
//! If a member has missed the checkpoint, for example because it installed a snapshot instead of applying that entry,
//! the command starts again with a new checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

use crate::server::config::fatal::Fatal;
use crate::server::config::settings::Settings;
use crate::server::outbound::asking::{ClusterClient, explain_error};
use crate::server::outbound::remote::{ErrorReply, Reported, RequestError, Server};
use crate::server::process::digest::MAX_LISTED;
use crate::server::session::commands::members::{COMMAND, MAX_LISTED_DIFFERENCES};
use crate::tools::leaders;

/// The pause before a member is asked again.
const PAUSE: Duration = Duration::from_millis(40);
/// The longest wait for a connection or a reply.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the first member to apply the checkpoint. It is also the minimum time allowed for the requests
/// that follow the summaries, even if the overall timeout has passed.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The maximum size of a member's reply.
const MAX_REPLY_BYTES: usize = 32 << 20;

/// The result of a comparison.
#[derive(Debug)]
pub(crate) struct Verdict {
    /// The report for the operator.
    pub text: String,
    /// Whether all members were compared, and have the same keys.
    pub are_equal: bool,
}

/// Why a member has given no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Unanswered {
    /// The member does not have the checkpoint, and will not get it.
    Missed,
    Failed(String),
}

type Answer = Result<String, Unanswered>;

/// Compares all members of the cluster at the addresses `at`. `report` receives messages that explain delays.
///
/// # Errors
///
/// An error message: there are two clusters, or no checkpoint could be logged within `timeout`.
pub(crate) fn verify(
    at: Vec<String>,
    settings: &Settings,
    timeout: Duration,
    report: impl Fn(&str),
) -> Result<Verdict, String> {
    let at = leaders::of_one_cluster(at, settings)?;
    let until = Instant::now() + timeout;
    let mut cluster = ClusterClient::for_operator(at, settings, until);
    loop {
        let id = rand::random::<u64>().to_string();
        let members = cluster.submit_with_retries(&["CHECKPOINT", &id], &report)?;
        let round = Round {
            id,
            members: members.lines().filter_map(|it| it.split_once(' ')).collect(),
            settings,
            index: AtomicU64::new(u64::MAX),
        };
        let summaries = round.ask_all("SUMMARY", until, |_| true, &report);
        let is_final = !summaries.contains(&Err(Unanswered::Missed)) || Instant::now() >= until;
        let verdict = is_final.then(|| round.build_verdict(&summaries, until, &report));
        round.ask_all("FORGET", Instant::now() + GRACE_PERIOD, |position| summaries[position].is_ok(), |_| ());
        match verdict {
            Some(verdict) => return Ok(verdict),
            None => report("a member has missed the checkpoint, so the comparison starts again with a new one"),
        }
    }
}

/// One attempt to compare the members, at one checkpoint.
struct Round<'r> {
    /// A random number that identifies the checkpoint in all requests.
    id: String,
    /// Each member's ID and address.
    members: Vec<(&'r str, &'r str)>,
    settings: &'r Settings,
    /// The checkpoint's index; `u64::MAX` until a member has reported it.
    index: AtomicU64,
}

impl Round<'_> {
    /// Sends `question` concurrently to some members. The question is `SUMMARY`, a list of bucket numbers, or `FORGET`,
    /// which releases the checkpoint. `is_chosen` selects the members by their position in `members`.
    ///
    /// Returns one result for each member. Those that were not chosen get [`Unanswered::Missed`].
    fn ask_all(
        &self,
        question: &str,
        until: Instant,
        is_chosen: impl Fn(usize) -> bool,
        report: impl Fn(&str),
    ) -> Vec<Answer> {
        std::thread::scope(|scope| {
            let (delays, received) = mpsc::channel::<String>();
            let members = self.members.iter().enumerate();
            let threads = members.map(|(position, &member)| {
                let delays = delays.clone();
                let ask = move || self.ask(member, question, until, &delays);
                is_chosen(position).then(|| std::thread::Builder::new().spawn_scoped(scope, ask))
            });
            let threads: Vec<_> = threads.collect();
            drop(delays);
            for reason in received {
                report(&reason);
            }
            let answers = threads.into_iter().map(|thread| match thread? {
                Ok(thread) => thread.join().ok(),
                Err(error) => Some(Err(Unanswered::Failed(Fatal::no_thread(error).text))),
            });
            answers.map(|it| it.unwrap_or(Err(Unanswered::Missed))).collect()
        })
    }

    /// Polls one member until it has computed the answer to `question`. Each new reason for waiting is sent to
    /// `delays`.
    ///
    /// The member replies `ready INDEX ANSWER`, `busy INDEX` while it computes the answer, or `applied N` if it does
    /// not have the checkpoint. `INDEX` is the checkpoint's index, and `N` is the member's applied index. If `N` has
    /// reached the checkpoint's index, the member has missed the checkpoint.
    fn ask(&self, (member, address): (&str, &str), question: &str, until: Instant, delays: &Sender<String>) -> Answer {
        let request = [COMMAND, "DIGEST", member, &self.id, question];
        let started = Instant::now();
        let (mut connection, mut reported) = (None, Reported::default());
        loop {
            // Each member is polled by its own thread, and the threads share the checkpoint's index once any member has
            // reported it. Read the index before the request, so that it is not newer than the reply with which it is
            // compared.
            let index = self.index.load(Ordering::Relaxed);
            let obstacle = match self.request(&mut connection, address, &request) {
                Ok(reply) => {
                    let mut words = reply.splitn(3, ' ');
                    let (state, number) = (words.next(), words.next().and_then(|it| it.parse().ok()));
                    match (state, number) {
                        (Some("ready" | "busy"), Some(index)) => self.index.store(index, Ordering::Relaxed),
                        (Some("applied"), Some(applied)) if applied >= index => {
                            return Err(Unanswered::Missed);
                        }
                        // No member has reported the checkpoint so far. The leader may have been deposed before it
                        // committed the entry.
                        (Some("applied"), Some(_)) if index == u64::MAX && started.elapsed() > GRACE_PERIOD => {
                            return Err(Unanswered::Missed);
                        }
                        (Some("applied"), Some(_)) => {}
                        _ => {
                            return Err(Unanswered::Failed("its reply cannot be parsed".to_owned()));
                        }
                    }
                    if state == Some("ready") {
                        return Ok(words.next().unwrap_or_default().to_owned());
                    }
                    None
                }
                Err(RequestError::Connection(problem, _) | RequestError::Tls(problem)) => {
                    Some(format!("it cannot be reached: {problem}"))
                }
                Err(RequestError::Reply(error)) => match ErrorReply::parse(&error) {
                    ErrorReply::TryAgain(problem) => Some(problem.to_owned()),
                    _ => return Err(Unanswered::Failed(explain_error(&error, address))),
                },
            };
            if Instant::now() >= until {
                let slow = || "timed out while it was catching up or reading its keys".to_owned();
                return Err(Unanswered::Failed(obstacle.unwrap_or_else(slow)));
            }
            if let Some(obstacle) = obstacle.filter(|it| reported.add(it)) {
                let _ = delays.send(format!("member {member} at {address}: {obstacle}"));
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn request(
        &self,
        connection: &mut Option<Server>,
        address: &str,
        request: &[&str],
    ) -> Result<String, RequestError> {
        let mut server = match connection.take() {
            Some(server) => server,
            None => Server::resolve_and_connect(address, self.settings, TIMEOUT)?,
        };
        let reply = server.request_up_to(request, MAX_REPLY_BYTES)?;
        *connection = Some(server);
        Ok(reply)
    }

    /// Builds the report from the members' summaries. If they differ, it fetches the keys of some differing buckets as
    /// examples.
    fn build_verdict(&self, answers: &[Answer], until: Instant, report: impl Fn(&str)) -> Verdict {
        let summaries: Vec<&str> = answers.iter().flatten().map(String::as_str).collect();
        let most_common_summary = most_common(&summaries);
        let (mut text, mut are_equal) = (String::new(), !summaries.is_empty());
        for ((member, address), answer) in self.members.iter().zip(answers) {
            let count = |summary: &str| match summary.split(' ').next().unwrap_or_default() {
                "1" => "1 key".to_owned(),
                count => format!("{count} keys"),
            };
            let state = match answer {
                Ok(summary) if most_common_summary == Some(summary) => format!("has {}", count(summary)),
                Ok(summary) => format!("DIFFERS, with {}", count(summary)),
                Err(Unanswered::Missed) => "was NOT COMPARED: it has missed the checkpoint".to_owned(),
                Err(Unanswered::Failed(problem)) => format!("was NOT COMPARED: {problem}"),
            };
            are_equal &= answer.as_deref().is_ok_and(|it| most_common_summary == Some(it));
            text += &format!("member {member} at {address} {state}\n");
        }
        let (index, buckets) = (self.index.load(Ordering::Relaxed), differing_buckets(&summaries));
        if are_equal {
            text += &format!("All members have the same keys at entry {index}.\n");
        } else if buckets.is_empty() {
            text += "Not all members could be compared.\n";
        } else {
            let buckets: Vec<String> = buckets.iter().map(usize::to_string).collect();
            let until = until.max(Instant::now() + GRACE_PERIOD);
            let lists = self.ask_all(&buckets.join(","), until, |position| answers[position].is_ok(), report);
            let lists: Vec<&str> = lists.iter().flatten().map(String::as_str).collect();
            text += &format!("The keys differ at entry {index}");
            text += if most_common_summary.is_none() {
                ", and it is unclear which version is correct, because none is the most common.\n"
            } else {
                ".\n"
            };
            if lists.is_empty() {
                text += "  The members have discarded the checkpoint in the meantime. To see which keys differ, run the command again with --timeout 30\n";
            }
            for key in differing_keys(&lists).iter().take(MAX_LISTED_DIFFERENCES) {
                text += &format!("  for example {key}\n");
            }
        }
        Verdict { text, are_equal }
    }
}

/// Returns the text that occurs more often than any other, or `None` if there is a tie.
fn most_common<'t>(texts: &[&'t str]) -> Option<&'t str> {
    let count = |text: &str| texts.iter().filter(|it| **it == text).count();
    let most = texts.iter().copied().max_by_key(|it| count(it))?;
    texts.iter().all(|it| *it == most || count(it) < count(most)).then_some(most)
}

/// Returns up to [`MAX_LISTED_DIFFERENCES`] buckets whose digests are not the same in all summaries. A summary is the
/// number of keys, followed by the buckets' digests, separated by spaces.
fn differing_buckets(summaries: &[&str]) -> Vec<usize> {
    let differing = summaries.windows(2).flat_map(|pair| {
        let digests = pair[0].split(' ').zip(pair[1].split(' ')).skip(1);
        digests.enumerate().filter(|(_, (a, b))| a != b).map(|(bucket, _)| bucket)
    });
    differing.collect::<BTreeSet<_>>().into_iter().take(MAX_LISTED_DIFFERENCES).collect()
}

/// Returns the names of the keys that are not the same in all lists. Each list comes from one member, and has a line
/// for each key, which begins with the key's digest.
fn differing_keys<'t>(lists: &[&'t str]) -> BTreeSet<&'t str> {
    let mut keys: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (digest, key) in lists.iter().flat_map(|it| it.lines()).filter_map(|it| it.split_once(' ')) {
        keys.entry(key).or_default().push(digest);
    }
    // A key that is absent from a truncated list may still exist on that member.
    let are_complete = lists.iter().all(|it| it.lines().count() < MAX_LISTED);
    keys.retain(|_, digests| are_complete && digests.len() < lists.len() || digests.iter().any(|it| *it != digests[0]));
    keys.keys().filter_map(|key| Some(key.split_once(' ')?.1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::{Scripted, assert_has};

    #[test]
    fn the_odd_ones_are_known_only_if_others_are_more() {
        assert_eq!(most_common(&["a", "b", "a"]), Some("a"));
        assert_eq!(most_common(&["a", "b", "c", "b"]), Some("b"));
        assert_eq!(most_common(&["a", "b", "c"]), None);
        assert_eq!(most_common(&["a", "b", "b", "a"]), None);
    }

    #[test]
    fn changed_and_missing_keys_are_named() {
        assert_eq!(differing_buckets(&["2 a b c", "2 a b c", "1 a 0 d"]), [1, 2]);
        let lists = ["a 1 same\nb 2 changed\nc 3 missing\n", "a 1 same\nd 2 changed\n"];
        assert!(differing_keys(&lists).into_iter().eq(["changed", "missing"]));
    }

    #[test]
    fn members_are_equal_only_if_all_have_answered_the_same() {
        let server =
            Scripted::new(&format!("{COMMAND} DIGEST 1 => ready+7+x+0+key; {COMMAND} DIGEST => ready+7+y+0+key"));
        let (settings, same) = (Settings::with("", None), || Ok("1 a".to_owned()));
        let members = ["1", "2", "3"].map(|id| (id, &*server.address)).into();
        let round = Round { id: "9".to_owned(), members, settings: &settings, index: AtomicU64::new(7) };
        for (first, expected) in [
            (same(), "true & has 1 key\n & the same keys at entry 7"),
            (Ok("2 b".to_owned()), "false & DIFFERS, with 2 keys & differ at entry 7.\n & for example key"),
            (Err(Unanswered::Missed), "false & NOT COMPARED & Not all members & !DIFFERS"),
        ] {
            let verdict = round.build_verdict(&[first, same(), same()], Instant::now(), |_| ());
            assert_has(&format!("{} {}", verdict.are_equal, verdict.text), expected);
        }
    }

    #[test]
    fn a_member_has_missed_a_checkpoint_if_it_has_applied_its_entry() {
        for (replies, expected) in [
            ("applied+6 then ready+7+1+a", Ok("1 a".to_owned())),
            ("applied+7 then ready+7+1+a", Err(Unanswered::Missed)),
        ] {
            let (server, settings) = (Scripted::new(&format!("{COMMAND} => {replies}")), Settings::with("", None));
            let round =
                Round { id: "9".to_owned(), members: Vec::new(), settings: &settings, index: AtomicU64::new(7) };
            let until = Instant::now() + Duration::from_secs(600);
            assert_eq!(round.ask(("1", &server.address), "SUMMARY", until, &mpsc::channel().0), expected);
        }
    }
}
