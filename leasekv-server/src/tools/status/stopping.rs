//! Decides whether a member may be stopped (`status --may-stop`), without I/O.
//!
//! The verdict of plain `status` does not answer that. A cluster whose memory is full has a problem, yet a restart is
//! safe, and may be the cure. A stop is refused only if:
//!
//! - the member could not come back, because a reload has refused its files, or its data directory has lost some.
//!   A member that is busy must answer first;
//! - the other voters that are ready, and linked with one of them, are no majority. Fewer than three voters never leave a
//!   majority, so there the stop is allowed, and the answer names the pause;
//! - the member or its cluster cannot be determined.

use std::str::FromStr;

use serde::Serialize;

use super::answer::{Answer, Answers, Failure, ListedMember};
use super::{judging, sides};
use crate::server::config::settings::{Settings, read_address, read_id};
use crate::server::outbound::remote;

/// The member that is to be stopped. Its addresses count first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Candidate {
    pub(super) addresses: Vec<String>,
    id: Option<String>,
}

/// The answer to `--may-stop`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Permission {
    pub(super) may_stop: bool,
    /// It names the member.
    #[serde(rename = "stop_reason")]
    pub(super) reason: String,
}

impl FromStr for Candidate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Candidate, &'static str> {
        match (read_address(text), read_id(text)) {
            (None, None) => Err("expected a member's ID, as `status` shows it, or HOST:PORT"),
            (address, id) => Ok(Candidate { addresses: Vec::from_iter(address), id: id.map(|id| id.to_string()) }),
        }
    }
}

impl Candidate {
    /// The member that is meant if the option has no value: the one in `at`, or else the server that `settings` describe.
    ///
    /// # Errors
    ///
    /// If the options lead to several members.
    pub(crate) fn implied(at: &[String], has_config: bool, settings: &Settings) -> Result<Candidate, String> {
        match at {
            [] => {
                let own = remote::own_address(settings.listen).to_string();
                let addresses = [own].into_iter().chain(settings.advertise.clone()).collect();
                Ok(Candidate { addresses, id: settings.id.map(|id| id.to_string()) })
            }
            [address] if !has_config => Ok(Candidate { addresses: vec![address.clone()], id: None }),
            _ => Err("the options name several members: say which one is meant, as in --may-stop HOST:PORT".to_owned()),
        }
    }

    /// Finds the member's ID. A member that is down is known only from the list of the others.
    fn identify<'a>(&self, members: &[ListedMember<'a>], answers: &'a Answers) -> Option<&'a str> {
        let running = self.addresses.iter().find_map(|address| answers.get(address)?.as_ref().ok()?.field("member"));
        let by_address = members.iter().find(|member| self.addresses.iter().any(|it| it == member.address));
        let by_id = members.iter().find(|member| Some(member.id) == self.id.as_deref());
        running.or(by_address.or(by_id).map(|member| member.id))
    }
}

pub(super) fn judge(candidate: &Candidate, answers: &Answers) -> Permission {
    let decision = decide(candidate, answers);
    Permission { may_stop: decision.is_ok(), reason: decision.unwrap_or_else(|refusal| refusal) }
}

/// Returns why the member may be stopped, or why not.
fn decide(candidate: &Candidate, answers: &Answers) -> Result<String, String> {
    if sides::split(answers).len() > 1 {
        return Err("servers of separate clusters answer".to_owned());
    }
    let reference = answers.values().flatten().max_by_key(|answer| answer.rank());
    let members = reference.map(Answer::listed_members).filter(|members| !members.is_empty());
    let members = members.ok_or("no server answers with the list of members")?;
    let id = candidate.identify(&members, answers).ok_or_else(|| {
        format!("no member is known as {}", candidate.addresses.first().or(candidate.id.as_ref()).map_or("", |it| it))
    })?;
    if let Some(own) = answers.values().flatten().find(|answer| answer.field("member") == Some(id)) {
        if let Some(files) = own.field("reload_failed") {
            return Err(format!("member {id} could not reload {files}, and may not start again"));
        }
        if own.number("data_files_lost") == Some(1) {
            return Err(format!("member {id} has lost files of its data directory. Save its keys first"));
        }
    } else if members.iter().any(|it| {
        it.id == id && it.is_heard == Some(true) && matches!(answers.get(it.address), None | Some(Err(Failure::Silent)))
    }) {
        return Err(format!("member {id} is busy, and has not said whether it can start again"));
    }
    let voters = Vec::from_iter(members.iter().filter(|member| member.role != Some("learner")));
    let ready = Vec::from_iter(voters.iter().filter(|voter| voter.id != id).filter_map(|voter| {
        Some((voter.id, judging::answer_of(**voter, answers).filter(|answer| answer.number("ready") == Some(1))?))
    }));
    // A leader needs links with a majority, but its followers need none with each other.
    let reach = |answer: &Answer| {
        let unlinked = answer.field("unlinked_members").unwrap_or_default();
        ready.iter().filter(|(other, _)| !unlinked.split(',').any(|it| it == *other)).count()
    };
    let (count, remaining) = (voters.len(), ready.iter().map(|(_, answer)| reach(answer)).max().unwrap_or(0));
    let rest = format!("without member {id}, the voters that are ready and linked are {remaining} of {count}");
    match count {
        _ if remaining > count / 2 => Ok(rest),
        3.. => Err(format!("{rest}, which is no majority")),
        _ if voters.iter().all(|voter| voter.id != id) => Ok(format!("member {id} has no vote")),
        _ => Ok(format!("with fewer than three voters, all clients pause until member {id} is back")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks whether `member` may be stopped. Each word of `cluster` is a server: `ok`, `down`, `busy`, `learner`, or a field
    /// that it reports. The first one leads.
    fn ask(member: &str, cluster: &str) -> Result<String, String> {
        let servers = Vec::from_iter(cluster.split(' ').zip(1..));
        let list = String::from_iter(servers.iter().map(|(state, id)| {
            let role = if *state == "learner" { "learner" } else { "follower" };
            let is_heard = u8::from(*state != "down");
            format!("member{}:id=000{id},address=host:{id},role={role},reachable={is_heard},working=1\n", id - 1)
        }));
        let answers = servers.iter().map(|(state, id)| {
            let role = if *id == 1 { "leader" } else { "follower" };
            let info = format!("{state}\nmember:000{id}\nleader:0001\nready:1\nraft_role:{role}\n{list}");
            (
                format!("host:{id}"),
                if ["down", "busy"].contains(state) { Err(Failure::Silent) } else { Ok(Answer { info }) },
            )
        });
        decide(&member.parse().expect(member), &answers.collect())
    }

    #[test]
    fn a_stop_must_leave_a_majority_of_ready_voters() {
        for (member, cluster, may_stop) in [
            ("1", "ok ok ok", true),
            ("host:2", "ok ok down", false),
            ("host:3", "ok ok down", true),
            ("3", "ok ok busy", false),
            ("3", "ok ok ready:0", true),
            ("1", "ok ok ready:0", false),
            ("1", "down ok ok", true),
            ("1", "ok ok down learner", false),
            ("4", "ok ok down learner", true),
            ("1", "ok ok ok ok", true),
            ("1", "ok ok ok down", false),
            ("1", "ok ok ok ok down", true),
            ("1", "ok ok ok down down", false),
            ("1", "ok unlinked_members:0003 unlinked_members:0002", false),
            ("2", "ok unlinked_members:0003 unlinked_members:0002", true),
            ("1", "ok maxclients_reached:1 disk_short:1", true),
            ("4", "ok ok ok", false),
            ("host:4", "ok ok ok", false),
            ("1", "down down down", false),
        ] {
            assert_eq!(ask(member, cluster).is_ok(), may_stop, "{member} of {cluster}: {:?}", ask(member, cluster));
        }
    }

    #[test]
    fn fewer_than_three_voters_may_stop_with_a_pause() {
        for cluster in ["ok", "ok ok", "ok down", "ok learner learner"] {
            assert!(ask("1", cluster).expect(cluster).contains("all clients pause"), "{cluster}");
        }
        assert!(!ask("2", "ok learner").expect("it has no vote").contains("pause"));
    }

    #[test]
    fn a_member_that_could_not_start_again_must_not_stop() {
        for problem in ["reload_failed:/key", "data_files_lost:1"] {
            assert!(ask("1", problem).is_err() && ask("1", &format!("{problem} ok ok")).is_err(), "{problem}");
            assert!(ask("2", &format!("{problem} ok ok")).is_ok(), "{problem}");
        }
    }

    #[test]
    fn without_a_value_the_options_must_lead_to_one_member() {
        let settings = Settings::with("--listen 0.0.0.0:7001 --advertise own:7001 --insecure", None);
        let implied = |at: &[&str], has_config| {
            let at = Vec::from_iter(at.iter().map(|it| (*it).to_owned()));
            Candidate::implied(&at, has_config, &settings).map(|it| it.addresses.join(" ")).ok()
        };
        assert_eq!(implied(&[], true).as_deref(), Some("127.0.0.1:7001 own:7001"));
        assert_eq!(implied(&["a:1"], false).as_deref(), Some("a:1"));
        assert_eq!([implied(&["a:1"], true), implied(&["a:1", "b:1"], false)], [None, None]);
    }
}
