//! `leasekv-server status`: queries all members, and reports whether the cluster is healthy.
//!
//! | file | contents |
//! | --- | --- |
//! | this one | the report, as a table and as JSON |
//! | `polling` | discovers the members, and polls them until the cluster is healthy or the timeout passes |
//! | `answer` | the reply of one server |
//! | `sides` | groups the servers by cluster, to detect a split brain |
//! | `differences` | the notes on options that differ between the members, and on the format |
//! | `memory` | the notes on the memory limits of the processes |
//! | `judging` | makes the report from the answers, without I/O |
//! | `stopping` | decides whether a member may be stopped |

mod answer;
mod differences;
mod judging;
mod memory;
mod polling;
mod sides;
mod stopping;

use serde::Serialize;

use leasekv::text::printable;

pub(crate) use polling::ask;
pub(crate) use stopping::Candidate;

/// The state of a cluster and of its members.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    verdict: Verdict,
    reason: String,
    #[serde(rename = "members")]
    rows: Vec<Row>,
    /// Risks that do not change the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// With `--may-stop`, this decides the exit status.
    #[serde(flatten)]
    permission: Option<stopping::Permission>,
}

/// The overall state of the cluster. The discriminants are the tool's exit statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
enum Verdict {
    Healthy = 0,
    Problem = 1,
    NotServing = 3,
}

impl From<Verdict> for &str {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Healthy => "healthy",
            Verdict::Problem => "serving with a problem",
            Verdict::NotServing => "not serving",
        }
    }
}

/// One server's row in the table. In `problem`, `None` means that there is no problem; in the other columns it means
/// unknown.
#[derive(Debug, Default, Serialize)]
struct Row {
    id: Option<String>,
    address: String,
    role: Option<String>,
    version: Option<String>,
    lag_entries: Option<u64>,
    lag_ms: Option<u64>,
    problem: Option<String>,
    /// During a password change, a server accepts two passwords. This says whether the tool's password is its `first`
    /// or its `second`. The value is one of those two words, and never a password.
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<String>,
}

impl Report {
    pub(crate) fn exit_status(&self) -> u8 {
        self.permission.as_ref().map_or(self.verdict as u8, |it| u8::from(!it.may_stop))
    }

    pub(crate) fn table(&self) -> String {
        let width = self.rows.iter().map(|row| row.address.len()).fold(7, usize::max).min(256);
        let mut text = format!("ID    {:width$}  ROLE      VERSION  LAG      PROBLEM\n", "ADDRESS");
        for row in &self.rows {
            let lag = row.lag_ms.map(|ms| format!("{:.1}s", ms as f64 / 1e3));
            let [id, role, version, lag, problem] =
                [&row.id, &row.role, &row.version, &lag, &row.problem].map(|cell| cell.as_deref().unwrap_or("-"));
            text += &printable(&format!("{id:4}  {:width$}  {role:8}  {version:7}  {lag:7}  {problem}", row.address));
            text.push('\n');
        }
        for row in &self.rows {
            let (Some(id), Some(position)) = (&row.id, &row.password) else { continue };
            let rest = if position == "first" { ", and accepts another" } else { "" };
            text += &printable(&format!("password: member {id} has this one as its {position}{rest}"));
            text.push('\n');
        }
        text.extend(self.notes.iter().map(|note| format!("note: {}\n", printable(note))));
        text += &format!("{}: {}\n", <&str>::from(self.verdict), printable(&self.reason));
        if let Some(stopping::Permission { may_stop, reason }) = &self.permission {
            text += &format!("{}: {}\n", if *may_stop { "may stop" } else { "must not stop" }, printable(reason));
        }
        text
    }

    pub(crate) fn json(&self) -> String {
        serde_json::to_string(self).expect("a report has only texts and numbers") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_its_exit_status_and_escapes_what_servers_say() {
        let row = Row { address: "a:1".into(), lag_ms: Some(1_500), problem: Some("\"x\"".into()), ..Row::default() };
        let mut report = Report {
            rows: vec![row],
            notes: vec!["n".into()],
            verdict: Verdict::Problem,
            reason: "r".into(),
            permission: None,
        };
        assert!(
            report
                .table()
                .ends_with("-     a:1      -         -        1.5s     \"x\"\nnote: n\nserving with a problem: r\n")
        );
        let json = concat!(
            r#"{"verdict":"serving with a problem","reason":"r","members":[{"id":null,"address":"a:1","role":null,"#,
            r#""version":null,"lag_entries":null,"lag_ms":1500,"problem":"\"x\""}],"notes":["n"]}"#
        );
        assert_eq!(report.json().trim_end(), json);
        let statuses = [Verdict::Healthy, Verdict::Problem, Verdict::NotServing].map(|verdict| {
            report.verdict = verdict;
            report.exit_status()
        });
        assert_eq!(statuses, [0, 1, 3]);
        for (may_stop, line, status) in [(true, "may stop: s\n", 0), (false, "must not stop: s\n", 1)] {
            report.permission = Some(stopping::Permission { may_stop, reason: "s".into() });
            assert!(report.table().ends_with(&format!("not serving: r\n{line}")) && report.exit_status() == status);
            assert!(report.json().ends_with(&format!(",\"may_stop\":{may_stop},\"stop_reason\":\"s\"}}\n")));
        }
    }
}
