//! Builds the report of `status` from the servers' replies, without I/O.
//!
//! The servers are first grouped by cluster; more than one cluster is reported as a split brain. Within a cluster, the
//! server with the most current information, normally the leader, is the *reference*. Its reply supplies the list of
//! members and their lag.
//!
//! Each member has a row in the report, which shows the first of these problems that applies:
//!
//! 1. The member has not replied.
//! 2. The member reports a problem of its own, such as a full disk.
//! 3. The member lacks a connection (a *link*) to or from another member.
//! 4. The member lags far behind the leader.
//!
//! The verdict is:
//!
//! - *not serving*, if there is no leader, commits are stuck, or the leader has no working majority (voters that are up
//!   to date or catching up);
//! - *serving with a problem*, if any row has a problem, or followers hear from a leader that has not replied;
//! - *healthy* otherwise.

use std::collections::BTreeSet;

use super::answer::{Answer, Answers, Failure, ListedMember};
use super::{Report, Row, Verdict, differences, memory, sides};
use crate::member::peers::split_brain::UNCHECKED_FIELD;
use crate::server::process::bootstrap_risk;
use crate::server::storage::disk_space;

/// A follower that lags by at least this much is reported as a problem.
const LONG_LAG_MS: u64 = 5_000;
/// Commits are reported as slow if the leader's oldest uncommitted entry is at least this old.
pub(super) const SLOW_COMMIT_MS: u64 = 1_000;
/// The cluster is reported as not serving if the leader's oldest uncommitted entry is at least this old.
const STUCK_COMMIT_MS: u64 = 10_000;
/// The report has a note for a certificate that expires in fewer days than this.
const CERTIFICATE_DAYS: i64 = 14;

pub(super) fn judge(answers: &Answers) -> Report {
    let sides = sides::split(answers);
    if sides.len() < 2 {
        return judge_cluster(answers);
    }
    let rows = sides.iter().flat_map(|side| judge_cluster(side).rows).collect();
    let described: Vec<String> = sides.iter().map(sides::describe).collect();
    let reason = format!(
        "split brain: {} separate clusters answer: {}. Keep all directories until you know which side has your data",
        sides.len(),
        described.join("; ")
    );
    Report { rows, notes: Vec::new(), verdict: Verdict::Problem, reason, permission: None }
}

fn judge_cluster(answers: &Answers) -> Report {
    let reference = answers.values().flatten().max_by_key(|answer| answer.rank());
    let (mut rows, mut shown) = (Vec::new(), BTreeSet::new());
    if let Some(reference) = reference {
        for member in reference.members() {
            let answer = answer_of(member, answers);
            shown.extend(answer.map(|answer| answer.field("run_id")));
            rows.push(member_row(member, answer, reference, answers));
        }
    }
    // Add rows for the addresses that the reference does not list. A config file may still have the addresses of former
    // members, so such an address gets a row only if a server replies there, or if no server replies at all. `run_id`
    // identifies a process that is reached at several addresses.
    for (address, result) in answers {
        let (answer, problem) = match result {
            Err(_) if reference.is_none() => (None, Some(describe_absence(result, None))),
            Ok(answer) if shown.insert(answer.field("run_id")) => match reference.is_some_and(Answer::is_leader) {
                true => (Some(answer), Some("no member: the leader does not list this server".to_owned())),
                false => (Some(answer), self_reported_problem(answer)),
            },
            _ => continue,
        };
        rows.push(Row { problem, ..self_reported_row(address, answer) });
    }
    let (verdict, reason) = match reference {
        Some(reference) => verdict(reference, &rows),
        None => (Verdict::NotServing, "no member answers. If there are others, name them in --at".to_owned()),
    };
    // Collect the notes, which are risks that do not change the verdict. These two `INFO` fields hold a server's own
    // warnings about a possible split brain.
    let fields = [bootstrap_risk::FIELD, UNCHECKED_FIELD];
    let risks =
        answers.values().flatten().flat_map(|it| fields.map(|name| it.field(name))).flatten().map(str::to_owned);
    let file_notes = answers
        .values()
        .flatten()
        .flat_map(|it| [reload_note(it), issuer_note(it), algorithm_note(it), certificate_note(it)]);
    let notes: BTreeSet<String> = risks
        .chain(file_notes.flatten())
        .chain(differences::notes(answers))
        .chain(memory::notes(answers))
        .chain(login_notes(answers))
        .chain(refused_login_notes(answers, &rows))
        .chain(answers.values().flatten().filter_map(subscribers_note))
        .collect();
    Report { rows, notes: notes.into_iter().collect(), verdict, reason, permission: None }
}

/// Returns a note for each member that lacks a way to log in that another member offers.
fn login_notes(answers: &Answers) -> impl Iterator<Item = String> {
    let options = [("has_users", "--users-file"), ("has_standalone_password", "--standalone-password-file")];
    options.into_iter().flat_map(move |(field, option)| {
        let members_with = move |value| {
            answers.values().flatten().filter(move |it| it.number(field) == Some(value)).filter_map(|it| it.field("member"))
        };
        members_with(0).filter_map(move |member| {
            let other = members_with(1).next()?;
            Some(format!(
                "member {member} has no {option}, so it refuses applications that member {other} accepts. Give all members \
                 the same file"
            ))
        })
    })
}

/// Returns a note for each member that has refused this command's login in a cluster with users. With `--user`, that is
/// all that a member without the users file shows.
fn refused_login_notes(answers: &Answers, rows: &[Row]) -> impl Iterator<Item = String> {
    let other =
        answers.values().flatten().find(|it| it.number("has_users") == Some(1)).and_then(|it| it.field("member"));
    let is_refused =
        |row: &&Row| matches!(answers.get(&row.address), Some(Err(Failure::Refused { is_wrong_password: true, .. })));
    rows.iter().filter(is_refused).filter_map(move |row| {
        Some(format!(
            "the member at {} refuses a login that member {} accepts. Give all members the same --users-file and password",
            row.address, other?
        ))
    })
}

fn subscribers_note(answer: &Answer) -> Option<String> {
    let member = answer.field("subscribers_uncounted").and(answer.field("member"))?;
    Some(format!(
        "the clients of member {member} subscribe to more channels than the other members can count, so PUBLISH and PUBSUB \
         report too few there. Spread the subscribers over more members"
    ))
}

fn reload_note(answer: &Answer) -> Option<String> {
    let (member, files) = (answer.field("member")?, answer.field("reload_failed")?);
    Some(format!(
        "member {member} could not reload {files}, and may not work after a restart. Its log says why. Correct that, and \
         send SIGHUP"
    ))
}

fn issuer_note(answer: &Answer) -> Option<String> {
    let member = answer.field("certificate_issuer_unknown").and(answer.field("member"))?;
    Some(format!(
        "the certificate of member {member} is not signed by an authority in its --tls-ca. Members with the same \
         authorities refuse its new connections"
    ))
}

fn algorithm_note(answer: &Answer) -> Option<String> {
    let member = answer.field("certificate_unsupported").and(answer.field("member"))?;
    Some(format!(
        "the certificate of member {member} or one of its issuers has an unsupported algorithm. Its log says more"
    ))
}

fn certificate_note(answer: &Answer) -> Option<String> {
    let seconds: i64 = answer.field("certificate_expiry_seconds")?.parse().ok()?;
    let expiry = match seconds.div_euclid(86_400) {
        ..0 => "has expired".to_owned(),
        0 => "expires within a day".to_owned(),
        days @ 1..CERTIFICATE_DAYS => format!("expires within {} days", days + 1),
        _ => return None,
    };
    let member = answer.field("member")?;
    Some(format!("the certificate of member {member} or one of its issuers {expiry}. Renew it, and send SIGHUP"))
}

/// Finds a member's reply by its ID. The listed address is tried first, but the member may have been reached at another
/// one, for example through a forwarded port.
pub(super) fn answer_of<'a>(member: ListedMember<'_>, answers: &'a Answers) -> Option<&'a Answer> {
    let mut candidates = answers.get(member.address).into_iter().chain(answers.values()).flatten();
    candidates.find(|answer| answer.field("member") == Some(member.id))
}

/// Builds a row from what a server reports about itself. The lag and the problem are left empty.
fn self_reported_row(address: &str, answer: Option<&Answer>) -> Row {
    let field = |name| Some(answer?.field(name)?.to_owned());
    let role = field("raft_role").map(|role| if role.ends_with("candidate") { "follower".to_owned() } else { role });
    let (version, password) = (field("leasekv_version"), field("login_password"));
    Row { id: field("member"), address: address.to_owned(), role, version, password, ..Row::default() }
}

/// Builds the row of a member that the `reference` server lists. `answer` is that member's own reply, if there is one.
fn member_row(member: ListedMember<'_>, answer: Option<&Answer>, reference: &Answer, answers: &Answers) -> Row {
    let lag = |name| match reference.is_leader() && reference.field("member") == Some(member.id) {
        true => Some(0),
        false => reference.pairs(name).get(member.id)?.parse::<u64>().ok(),
    };
    let (lag_entries, lag_ms) = match lag("follower_lag_entries") {
        // If a member has been down since the election, the leader does not know its log, and reports all committed
        // entries as its lag. Show that as unknown.
        entries if answer.is_none() && entries == reference.number("commit_index") => (None, None),
        entries => (entries, lag("follower_lag_ms")),
    };
    let is_heard = member.is_heard;
    let problem = match answer {
        None => Some(describe_absence(answers.get(member.address).unwrap_or(&Err(Failure::Silent)), is_heard)),
        Some(answer) => self_reported_problem(answer).or_else(|| {
            // `unlinked_members` lists the peers with which this member lacks a connection. Ignore a peer that is down
            // or not ready, because that peer's own row reports the cause.
            let is_unlinked = |other: &ListedMember<'_>| {
                answer.field("unlinked_members").is_some_and(|ids| ids.contains(other.id))
                    && answer_of(*other, answers).is_some_and(|answer| answer.number("ready") != Some(0))
            };
            match (reference.members().into_iter().find(is_unlinked), lag_ms) {
                (Some(other), _) => Some(format!("no link: it is not connected with member {} both ways", other.id)),
                (_, Some(LONG_LAG_MS..)) => Some(format!("lags: it lacks {} of the committed entries", lag_entries?)),
                _ if reference.is_leader() && is_heard == Some(false) => {
                    Some("no link: the leader does not hear it".to_owned())
                }
                _ => None,
            }
        }),
    };
    let self_reported = self_reported_row(member.address, answer);
    let role = member.role.map(str::to_owned).or(self_reported.role);
    Row { id: Some(member.id.to_owned()), role, lag_entries, lag_ms, problem, ..self_reported }
}

/// Describes why a member has not replied. A busy member still sends keep-alive messages to its peers from a separate
/// thread, and a frozen one does not. `is_heard` says whether another server receives messages from this member, and so
/// distinguishes the two cases.
fn describe_absence(result: &Result<Answer, Failure>, is_heard: Option<bool>) -> String {
    let text = match (result, is_heard) {
        (Ok(_), _) => "unreachable: another server has its address",
        (Err(Failure::Unavailable(reason) | Failure::Refused { reason, .. }), _) => reason.as_str(),
        (Err(Failure::Silent), Some(true)) => "busy: it does not reply, but other members hear it",
        (Err(Failure::Silent), Some(false)) => "frozen: it does not reply, and other members do not hear it",
        (Err(Failure::Silent), None) => "no reply: it is busy or frozen, and no other member tells which",
    };
    text.to_owned()
}

/// Returns the most important problem that a server reports about itself in `INFO`.
fn self_reported_problem(answer: &Answer) -> Option<String> {
    // Memory counts as full from 99 % of the limit, because writes are refused before the limit is reached exactly.
    let full = answer.number("maxmemory").filter(|bytes| *bytes > 0).map(|bytes| bytes - bytes / 100);
    let missing = answer.number("disk_missing_bytes").filter(|bytes| *bytes > 0).map(disk_space::advice_to_free);
    if answer.number("ready") == Some(0) {
        let reason = answer.field("not_ready_reason").unwrap_or("its log and /ready say why");
        Some(format!("not ready: {reason}{}", missing.map_or(String::new(), |advice| format!("; {advice}"))))
    } else if let Some(advice) = missing {
        Some(format!("disk nearly full: {advice}"))
    } else if answer.number("disk_out_of_inodes") == Some(1) {
        Some(format!("disk nearly full: {}", disk_space::NO_INODES))
    } else if let Some(ms @ SLOW_COMMIT_MS..) = answer.number("commit_wait_ms") {
        Some(format!(
            "slow commits: a write has waited for {} s. Check the disks, or try `member transfer`",
            ms / 1_000
        ))
    } else if answer.number("disk_short") == Some(1) {
        Some("disk nearly full: delete keys, or enlarge it".to_owned())
    } else if full.is_some() && answer.number("used_memory") >= full {
        Some(format!("memory full: {}", advice_on_memory(answer)))
    } else if answer.number("maxclients_reached") == Some(1) {
        Some("too many clients: new ones are refused. Close some, or raise --max-clients".to_owned())
    } else if answer.number("certificate_refused") == Some(1) {
        Some("refused TLS files: correct them before any restart, which would cut it off. Its log says why".to_owned())
    } else {
        None
    }
}

/// Says what fills the memory. Deleting keys does not free the tokens of `ONCE`.
fn advice_on_memory(answer: &Answer) -> String {
    let [used, tokens] = ["used_memory", "used_memory_tokens"].map(|name| answer.number(name).unwrap_or(0));
    let tokens_take = format!("the tokens of ONCE take {tokens} of {used} bytes, each for up to five minutes");
    match tokens {
        0 => "delete keys, or raise --max-memory".to_owned(),
        _ if tokens > used / 2 => format!("{tokens_take}. Send fewer, or raise --max-memory"),
        _ => format!("delete keys, or raise --max-memory; {tokens_take}"),
    }
}

/// Returns the verdict for one cluster, and the reason that is printed with it.
fn verdict(reference: &Answer, rows: &[Row]) -> (Verdict, String) {
    if !reference.is_leader() {
        return match reference.heard_leader() {
            Some(leader) => (Verdict::Problem, format!("member {leader} leads, but has not answered")),
            None => (Verdict::NotServing, "there is no leader".to_owned()),
        };
    }
    let leader = reference.field("member").unwrap_or("-");
    let with_problems: Vec<&str> =
        rows.iter().filter(|row| row.problem.is_some()).filter_map(|row| row.id.as_deref()).collect();
    if !reference.has_majority() {
        // A sole voter is a majority by itself, so the cause is local. Report its own reason for not being ready.
        let is_sole_voter = reference.number("voters") == Some(1);
        match reference.field("not_ready_reason").filter(|_| is_sole_voter) {
            Some(reason) => (Verdict::NotServing, reason.to_owned()),
            None => (Verdict::NotServing, format!("member {leader} leads, but has no working majority")),
        }
    } else if reference.number("commit_wait_ms") >= Some(STUCK_COMMIT_MS) {
        (Verdict::NotServing, format!("member {leader} leads, but completes no write in time"))
    } else if with_problems.is_empty() {
        (Verdict::Healthy, format!("member {leader} leads"))
    } else {
        (Verdict::Problem, format!("member {leader} leads; look at {}", with_problems.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: &str = "member_addresses:0001=a:1,0002=b:1,0003=c:1\n\
                           member0:id=0001,address=a:1,role=leader,reachable=1,working=1\n\
                           member1:id=0002,address=b:1,role=follower,reachable=1,working=1\n\
                           member2:id=0003,address=c:1,role=follower,reachable=1,working=1";

    /// Three members, of which the first leads. Each has the usual fields, and its `changes`.
    fn answers(changes: [&str; 3]) -> Answers {
        let members = ["a:1", "b:1", "c:1"].into_iter().zip(changes).zip(1..).map(|((address, changes), id)| {
            let role = if id == 1 { "leader" } else { "follower\nmaster_last_io_seconds_ago:0" };
            let info = format!(
                "{changes}\nrun_id:{id}\nmember:000{id}\nleader:0001\nterm:2\nready:1\nraft_role:{role}\n{MEMBERS}"
            );
            (address.to_owned(), Ok(Answer { info }))
        });
        members.collect()
    }

    fn problems(report: &Report) -> Vec<&str> {
        report
            .rows
            .iter()
            .map(|row| row.problem.as_ref().and_then(|text| text.split(':').next()).unwrap_or(""))
            .collect()
    }

    #[test]
    fn each_problem_is_on_the_line_of_its_member() {
        use Verdict::{Healthy, NotServing, Problem};
        for (changes, expected, verdict) in [
            (["follower_lag_entries:0003=9\nfollower_lag_ms:0003=900", "", ""], ["", "", ""], Healthy),
            (["follower_lag_entries:0003=9\nfollower_lag_ms:0003=6000", "", ""], ["", "", "lags"], Problem),
            (["commit_wait_ms:2000", "", ""], ["slow commits", "", ""], Problem),
            (["commit_wait_ms:20000", "", ""], ["slow commits", "", ""], NotServing),
            (["", "unlinked_members:0003", "unlinked_members:0002"], ["", "no link", "no link"], Problem),
            (["unlinked_members:0003", "unlinked_members:0003", "ready:0"], ["", "", "not ready"], Problem),
            (["", "disk_short:1", "ready:0"], ["", "disk nearly full", "not ready"], Problem),
            (["maxclients_reached:1", "maxclients_reached:0", ""], ["too many clients", "", ""], Problem),
            (["maxmemory:500\nused_memory:499", "maxmemory:0\nused_memory:6", ""], ["memory full", "", ""], Problem),
            (["", "certificate_refused:1", ""], ["", "refused TLS files", ""], Problem),
        ] {
            let report = judge(&answers(changes));
            assert_eq!((problems(&report), report.verdict), (expected.to_vec(), verdict), "{changes:?}");
        }
    }

    #[test]
    fn a_full_disk_names_the_bytes_to_free_or_the_inodes() {
        let changes = ["disk_short:1\ndisk_missing_bytes:7", "disk_out_of_inodes:1", "ready:0\ndisk_missing_bytes:9"];
        for (row, expected) in judge(&answers(changes)).rows.iter().zip(["free 7 bytes", "inodes", "free 9 bytes"]) {
            assert!(row.problem.as_ref().is_some_and(|problem| problem.contains(expected)), "{:?}", row.problem);
        }
    }

    #[test]
    fn full_memory_names_the_tokens_and_advises_to_delete_keys_only_if_those_take_more() {
        for (tokens, names_tokens, names_keys) in [(0, false, true), (500, true, true), (501, true, false)] {
            let fields = format!("maxmemory:1000\nused_memory:1000\nused_memory_tokens:{tokens}");
            let problem = judge(&answers([&fields, "", ""])).rows.remove(0).problem.expect("it is full");
            let named = ["tokens of ONCE", "delete keys"].map(|text| problem.contains(text));
            assert_eq!(named, [names_tokens, names_keys], "{problem}");
        }
    }

    #[test]
    fn followers_report_that_their_leader_is_busy() {
        let mut answers = answers([""; 3]);
        answers.insert("a:1".to_owned(), Err(Failure::Silent));
        let report = judge(&answers);
        assert_eq!((problems(&report), report.verdict), (vec!["busy", "", ""], Verdict::Problem));
    }

    #[test]
    fn a_certificate_has_a_note_from_two_weeks_before_its_expiry() {
        let fields = [-1, 14 * 86_400 - 1, 14 * 86_400].map(|seconds| format!("certificate_expiry_seconds:{seconds}"));
        let notes = judge(&answers(fields.each_ref().map(String::as_str))).notes;
        assert!(notes.len() == 2 && notes[0].contains("has expired") && notes[1].contains("14 days"), "{notes:?}");
    }

    #[test]
    fn a_servers_text_is_escaped() {
        let report = judge(&answers(["", "ready:0\nnot_ready_reason:\"\\\x1b", ""]));
        let json: serde_json::Value = serde_json::from_str(&report.json()).expect("JSON");
        assert_eq!(json["members"][1]["problem"], "not ready: \"\\\x1b");
        assert!(!report.table().contains('\x1b') && !report.json().contains('\x1b'));
    }

    #[test]
    fn each_problem_begins_at_the_figure_of_the_manual() {
        use Verdict::{Healthy, NotServing, Problem};
        for (fields, bound, below, from) in [
            ("follower_lag_entries:0003=9\nfollower_lag_ms:0003=", 5_000, Healthy, Problem),
            ("commit_wait_ms:", 1_000, Healthy, Problem),
            ("commit_wait_ms:", 10_000, Problem, NotServing),
            ("maxmemory:1000\nused_memory:", 990, Healthy, Problem),
            ("maxclients:9\nconnected_clients:9\nmaxclients_reached:", 1, Healthy, Problem),
        ] {
            let verdicts =
                [bound - 1, bound].map(|value| judge(&answers([&format!("{fields}{value}"), "", ""])).verdict);
            assert_eq!(verdicts, [below, from], "{fields}");
        }
    }

    #[test]
    fn a_risk_is_a_note_that_does_not_change_the_verdict() {
        for (field, note) in [
            ("bootstrap_warning:unsafe options", "unsafe options"),
            ("split_brain_warning:cannot check", "cannot check"),
            ("reload_failed:/users", "member 0002 could not reload /users,"),
            ("subscribers_uncounted:1", "member 0002 subscribe to more channels"),
            ("certificate_issuer_unknown:1", "member 0002 is not signed by an authority"),
            ("certificate_unsupported:1", "member 0002 or one of its issuers has an unsupported algorithm"),
            ("certificate_expiry_seconds:0", "member 0002 or one of its issuers expires within a day"),
            ("certificate_expiry_seconds:86399", "expires within a day"),
            ("certificate_expiry_seconds:86400", "expires within 2 days"),
        ] {
            let Report { notes, verdict, .. } = judge(&answers(["", field, ""]));
            assert!(notes.len() == 1 && notes[0].contains(note) && verdict == Verdict::Healthy, "{field}: {notes:?}");
        }
        assert_eq!(judge(&answers(["bootstrap_warning:the same"; 3])).notes, ["the same"]);
    }

    #[test]
    fn a_member_that_lacks_the_logins_of_another_gets_a_note() {
        for (field, option) in
            [("has_users", "--users-file"), ("has_standalone_password", "--standalone-password-file")]
        {
            let (with, without) = (&*format!("{field}:1"), &*format!("{field}:0"));
            let Report { notes, verdict, .. } = judge(&answers([with, with, without]));
            assert!(notes.len() == 1 && notes[0].starts_with(&format!("member 0003 has no {option},")), "{notes:?}");
            assert_eq!(verdict, Verdict::Healthy);
            for changes in [[with; 3], [without; 3], [with, with, ""]] {
                assert_eq!(judge(&answers(changes)).notes, [""; 0]);
            }
        }
    }

    #[test]
    fn a_leader_needs_more_than_half_of_the_voters_and_a_sole_voter_gives_its_own_reason() {
        let no_majority = "member 0001 leads, but has no working majority";
        // Each member has its role, whether it is reachable, and whether it works.
        let (leader, unreachable) = (("leader", 1, 1), ("follower", 0, 0));
        for (voters, members, reason) in [
            (1, &[("leader", 1, 0), ("learner", 1, 1)][..], "its reason"),
            (2, &[leader, unreachable, ("learner", 1, 1)], no_majority),
            (3, &[leader, unreachable, ("follower", 1, 0)], no_majority),
            (3, &[leader, unreachable, ("follower", 1, 1)], "member 0001 leads; look at 0002, 0003"),
        ] {
            let mut info = format!("member:0001\nraft_role:leader\nvoters:{voters}\nnot_ready_reason:its reason");
            info.extend(members.iter().zip(1..).map(|((role, reachable, working), id)| {
                format!(
                    "\nmember{}:id=000{id},address=a:{id},role={role},reachable={reachable},working={working}",
                    id - 1
                )
            }));
            assert_eq!(judge(&[("a:1".to_owned(), Ok(Answer { info }))].into()).reason, reason);
        }
    }

    #[test]
    fn a_silent_member_is_busy_only_if_others_hear_it() {
        let kind = |is_heard| describe_absence(&Err(Failure::Silent), is_heard).split(':').next().map(str::to_owned);
        assert_eq!([Some(true), Some(false), None].map(kind), ["busy", "frozen", "no reply"].map(|it| Some(it.into())));
    }

    #[test]
    fn the_latest_term_decides_who_leads_whatever_the_releases() {
        for [old, new] in [["0.12.0", "0.13.0"], ["0.13.0", "0.12.0"]] {
            let changes = [format!("term:9\nleasekv_version:{old}"), format!("term:10\nleasekv_version:{new}")];
            let mut answers = answers([&changes[0], &changes[1], "term:10"]);
            let second = answers.get_mut("b:1").and_then(|it| it.as_mut().ok()).expect("it answers");
            second.info = format!("raft_role:leader\n{}", second.info);
            let report = judge(&answers);
            assert_eq!((report.verdict, &*report.reason), (Verdict::Healthy, "member 0002 leads"));
            assert_eq!(Vec::from_iter(report.rows.iter().filter_map(|row| row.version.as_deref())), [old, new]);
        }
    }
}
