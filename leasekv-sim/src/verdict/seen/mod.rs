//! Adds to the causes of a run what was seen inside its Python replicas: lines, variables and broken rules.
//!
//! Every sentence is true whatever the program's names mean. Names and behaviour only decide which sentences are told.
//! A sentence becomes evidence that begins with `seen: `, because it may quote source and values.
//!
//! | file | contents |
//! | --- | --- |
//! | `code`, `view`, `steps` | the source, the variables and the handling of one message, in words |
//! | `notes` | the sentences about one cause |
//! | `puts`, `roles` | which variables are the log, the store, the role and the term |
//! | `checks` | three rules of Raft |
//! | `places` | the lines behind the messages and crashes that a cause names |
//! | `wrong_get` | where a put went that a get missed |
//! | `standstill`, `silence`, `branches` | what the replicas did while requests waited |

mod branches;
mod checks;
mod code;
mod notes;
mod places;
mod puts;
mod roles;
mod silence;
mod standstill;
mod steps;
mod view;
mod wrong_get;

use std::time::Duration;

use super::causes::{Cause, Evidence};
use super::report::Report;
use crate::record::sight::Sight;
use checks::{Difference, Finding, Rule};
use leasekv::id::Id;
use leasekv::text::printable;
use notes::Notes;
pub(crate) use notes::VALUES;
use puts::Puts;
use roles::Roles;
use view::{STEP, View};

const SEEN: &str = "seen: ";
const STOP: &str = "seen: the debugger stops there with ";

/// What the variables of a watched replay show. Without one, all of it is empty.
struct Watched<'a> {
    puts: Puts<'a>,
    roles: Roles<'a>,
    differences: Vec<Difference<'a>>,
}

/// Adds what was seen to the causes of a report, and a hint for each broken rule that does not concern its failure.
pub(crate) fn explain(report: &mut Report, sight: &Sight) {
    if report.causes.is_empty() || !report.complete {
        return;
    }
    let view = View::new(report, sight);
    let (puts, roles) = (Puts::new(&view), Roles::new(&view));
    let watched = Watched { differences: checks::logs(&view, &puts, &roles), roles, puts };
    let (mut causes, mut told) = (report.causes.clone(), Vec::new());
    for (position, cause) in causes.iter_mut().enumerate() {
        let is_main = position == 0 && report.main_cause().is_some();
        let mut notes = Notes::default();
        observe(&view, &watched, cause, is_main, &mut notes);
        if matches!(cause.kind, "crash" | "crash_at_start")
            && let Some(more) = places::ending(&view, cause)
        {
            cause.add_fact(&printable(&more));
        }
        let never_led = view.ids().filter(|id| watched.roles.reigns.iter().all(|it| it.start.id != *id));
        for id in never_led.filter(|_| watched.roles.role.is_some() && cause.is_story() && sight.gaps.is_empty()) {
            notes.contradict(&[&format!("{id} had begun to lead"), &format!("{id} began to lead")]);
        }
        let is_contradicted = |text: &str| notes.contradicted.iter().any(|it| text.contains(it));
        if cause.guesses().iter().any(|it| is_contradicted(&it.text)) {
            cause.retain_guesses(|it| !is_contradicted(&it.text));
        }
        cause.evidence.extend(notes.lines.iter().map(|(point, text)| seen(Some(point.id), SEEN, text)));
        if is_main {
            let gaps = sight.gaps.iter().map(|it| seen(None, SEEN, it.to_string().trim_end_matches('.')));
            cause.evidence.extend(gaps);
            cause.evidence.extend(stop(&view, cause, &notes));
        }
        told.extend(notes.rules);
    }
    causes.extend(hints(&view, &watched, &told));
    report.causes = causes;
}

fn seen(replica: Option<Id>, prefix: &str, text: &str) -> Evidence {
    Evidence { replica, ..Evidence::without_time(format!("{prefix}{}", printable(text))) }
}

/// Collects what was seen of a cause. Only the main one gets more than the lines of the messages that it names.
fn observe(view: &View<'_>, watched: &Watched<'_>, cause: &Cause, is_main: bool, notes: &mut Notes) -> Option<()> {
    let since = cause.time_ns().map_or(Duration::ZERO, Duration::from_nanos);
    if is_main {
        places::cut(view, notes);
    }
    match cause.kind {
        "crash" | "crash_at_start" | "hang" => {
            places::last_step(view, cause, notes);
            // A log that differs concerns the crash if the last statement uses it.
            let (id, log) = (places::subject(view, cause)?.0, format!("`{}` = ", watched.puts.log?));
            let mut open = watched.differences.iter().filter(|it| it.finding.point.id == id && it.until > since);
            let difference = open.next().filter(|_| notes.lines.iter().any(|it| it.1.contains(&log)));
            notes.broke(view, difference.map(|it| it.finding.clone()));
            return Some(());
        }
        "no_hello" | "no_second_hello" | "late_hello" => return places::start(view, cause, notes),
        "misdirected_answer" => return places::misdirected(view, notes),
        "incorrect" | "not_linearizable" if cause.is_story() => return wrong_get::explain(view, watched, cause, notes),
        "incorrect" => return places::incorrect(view, notes),
        "not_linearizable" => return places::swallowed(view, since, notes),
        "early_answer" => {
            let put = view.requests().get(cause.evidence.first()?.request? as usize)?;
            let (id, sent) = view.ok_of(put)?;
            match checks::commit(view, &watched.puts, put) {
                None => places::sent(view, id, sent, &format!("the `ok` for put #{}", put.number), notes),
                finding => notes.broke(view, finding),
            }
            return Some(());
        }
        "message_storm" => places::storm(view, notes),
        "redirects_in_a_circle" | "redirects_to_the_dead" => _ = places::refusals(view, "redirect", since, notes),
        "repeated_fails" => _ = places::refusals(view, "fail", since, notes),
        _ => {}
    }
    if is_main {
        standstill::explain(view, watched, cause, notes);
    }
    Some(())
}

/// The option that stops a replica at the beginning of the step that matters most.
fn stop(view: &View<'_>, cause: &Cause, notes: &Notes) -> Option<Evidence> {
    let subject = || places::subject(view, cause).map(|(id, time)| view.after(id, time));
    let first_read = || view.ids().find_map(|id| Some(view.after_read(id, view.replica(id).reads.first()?)));
    let point = notes.moment.or(notes.lines.first().map(|it| it.0)).or_else(subject).or_else(first_read)?;
    let last_read = view.reads_before(point).last().map(|it| it.time + Duration::from_micros(1));
    let after_timer = || point.time.saturating_sub(STEP / 20).max(last_read.unwrap_or_default());
    let time = view.trigger(point).map_or_else(after_timer, |it| it.time);
    let option = format!("--break {}@{}.{:06}", point.id, time.as_secs(), time.subsec_micros());
    // A replica that has never waited cannot be stopped.
    (cause.kind != "crash_at_start").then(|| seen(Some(point.id), STOP, &option))
}

/// Returns a hint for the first breach of each rule that is not `told` already.
fn hints(view: &View<'_>, watched: &Watched<'_>, told: &[Rule]) -> Vec<Cause> {
    let Watched { puts, roles, differences } = watched;
    let votes = roles.reigns.iter().find_map(|it| checks::votes(view, roles, it));
    let logs = differences.first().map(|it| it.finding.clone());
    let commits = view.requests().iter().find_map(|it| checks::commit(view, puts, it));
    let found = [votes, logs, commits].into_iter().flatten().filter(|it| !told.contains(&it.rule));
    let hint = |it: Finding| {
        let text = format!("a rule of Raft is broken, which may not concern this failure; {SEEN}{}", it.text);
        Cause::hint("raft_rule", printable(&text))
    };
    found.map(hint).collect()
}

impl Evidence {
    pub(crate) fn is_seen(&self) -> bool {
        self.text.starts_with(SEEN)
    }
}

impl Cause {
    /// What was seen inside the replicas, in sentences.
    pub(crate) fn seen(&self) -> impl Iterator<Item = &str> {
        self.evidence.iter().filter(|it| !it.text.starts_with(STOP)).filter_map(|it| it.text.strip_prefix(SEEN))
    }

    /// The option that opens the debugger at the moment that matters, such as `--break 0004@10.190000`.
    pub(crate) fn break_option(&self) -> Option<&str> {
        self.evidence.iter().find_map(|it| it.text.strip_prefix(STOP))
    }
}
