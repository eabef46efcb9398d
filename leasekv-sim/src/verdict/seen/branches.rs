//! Finds the branches that a failing cluster no longer takes, or never took.
//!
//! Most such branches are harmless. Names in the source and the way of the last success only decide which are told.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use super::code::{contains, origin};
use super::roles::has_any;
use super::steps::tested;
use super::view::{STEP, View};
use super::{Notes, excerpts};
use crate::record::sight::{Branch, Place};
use crate::verdict::causes::seconds;
use leasekv::id::Id;

/// Work that began before a failure may go on for this long.
const GRACE: Duration = Duration::from_millis(100);
const MAX_TOLD: usize = 2;

/// What the cluster fails to do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Lead,
    Answer,
}

impl Goal {
    /// Whether a line looks like reaching the goal.
    fn is_in(self, line: &str) -> bool {
        let line = line.to_lowercase();
        match self {
            Goal::Answer => has_any(&line, &["\"ok\"", "'ok'", "_ok", ".ok", "(ok", " ok,"]),
            Goal::Lead => {
                let mut assignments = line.split(';').filter_map(|it| it.split_once(" = "));
                let assigned =
                    assignments.any(|(_, it)| has_any(it, &["leader", "\"l\"", "'l'"]) && !it.contains(['[', '{']));
                assigned || line.contains("leader(") && !line.trim_start().starts_with("def ")
            }
        }
    }
}

/// The way to a success: where replicas sent a message or changed a variable.
#[derive(Default)]
pub(super) struct Way<'a> {
    /// Each place with its first position on the way, once for the replica that succeeded and once for the others.
    places: HashMap<(bool, &'a Place), usize>,
}

impl<'a> Way<'a> {
    pub(super) fn new(view: &View<'a>, winner: Id, since: Duration, until: Duration) -> Way<'a> {
        let events = view.ids().flat_map(|id| {
            let changes =
                view.replica(id).changes.iter().filter_map(move |it| Some((it.time, it.order, id, it.stack?)));
            changes.chain(view.replica(id).sends.iter().map(move |it| (it.time, it.order, id, origin(it))))
        });
        let mut events: Vec<_> = events.filter(|it| (since..=until).contains(&it.0)).collect();
        events.sort_by_key(|it| (it.0, it.1));
        let places = events.into_iter().enumerate().flat_map(|(at, (_, _, id, stack))| {
            view.code.places(stack).iter().map(move |place| ((id == winner, place), at))
        });
        Way { places: places.rev().collect() }
    }

    /// The others may have taken a branch earlier, but for an earlier success.
    fn position(&self, branch: &Branch) -> Option<usize> {
        let inside = self.places.iter().filter(|((_, place), _)| contains(branch, place));
        inside.map(|((is_winner, _), at)| (!is_winner, *at)).min().map(|it| it.1)
    }

    fn is_empty(&self) -> bool {
        self.places.is_empty()
    }
}

/// A branch in all replicas.
struct Stalled<'a> {
    /// The replica that tested it last, or the one that is preferred.
    id: Id,
    branch: &'a Branch,
    last_run: Option<Duration>,
}

/// Tells of branches that were tested after `since`, but no longer ran. `way` is that of the last success. The values of
/// variables are those of `preferred`, if it made the test.
pub(super) fn explain(
    view: &View<'_>,
    (goal, way): (Goal, &Way<'_>),
    since: Duration,
    preferred: Option<Id>,
    notes: &mut Notes,
) {
    // A process that ends abruptly cannot report its branches.
    if view.sight.replicas.iter().any(|it| it.branches.is_empty() && !it.changes.is_empty()) {
        return;
    }
    let mut all: BTreeMap<(usize, u32, u32), Stalled<'_>> = BTreeMap::new();
    for id in view.ids() {
        for branch in &view.replica(id).branches {
            let key = (branch.test.source, branch.test.line, branch.line);
            let it = all.entry(key).or_insert(Stalled { id, branch, last_run: None });
            it.last_run = it.last_run.max(branch.last_run);
            let rank = |id, branch: &Branch| (Some(id) == preferred && branch.last_test >= since, branch.last_test);
            if rank(id, branch) > rank(it.id, it.branch) {
                (it.id, it.branch) = (id, branch);
            }
        }
    }
    let places = view.sight.stacks.iter().flatten().chain(all.values().map(|it| &it.branch.test));
    let has_run: HashSet<&str> = places.map(|it| &*it.function).collect();
    // The last turn of a replay goes on beyond its end.
    let is_watched = |branch: &Branch| view.is_watched(branch.last_test.saturating_sub(STEP));
    let stalled = all.values().filter(|it| match it.last_run {
        None => it.branch.last_test >= since && is_watched(it.branch),
        Some(time) => time < since + GRACE && it.branch.last_test > since.max(time) + GRACE && is_watched(it.branch),
    });
    let mut ranked: Vec<_> = stalled
        .clone()
        .filter_map(|it| {
            let condition = view.code.text(&it.branch.test);
            // A handler that does not run, or a leader's part without a leader, only shows an earlier fault.
            let is_effect = has_any(&condition, &["type", "kind", "case "]) && !has_any(&condition, &[" and "])
                || goal == Goal::Lead
                    && has_any(&condition, &["lead", "\"l\"", "'l'"])
                    && !has_any(&condition, &["vot", "time"]);
            // Of the branches on the way of the last success, the first one holds up the others.
            let position = way.position(it.branch);
            let reach = view.code.reach(it.branch, &has_run);
            let has_goal = reach.iter().any(|line| goal.is_in(line));
            let is_large = it.last_run.is_none() && way.is_empty() && reach.len() > 2;
            let rank = (!is_effect, position.map(Reverse), has_goal, reach.len());
            let is_missed = has_goal && (it.last_run.is_none() || goal == Goal::Lead && way.is_empty() && !is_effect);
            (position.is_some() || is_large || is_missed).then_some((rank, it))
        })
        .collect();
    ranked.sort_by_key(|it| Reverse(it.0));
    // Without a way, the branch that would change the first one's condition holds that one up.
    if let Some(&(rank, first)) = ranked.first().filter(|_| way.is_empty()) {
        let is_apart =
            |it: &&Stalled<'_>| it.branch.test != first.branch.test && !contains(it.branch, &first.branch.test);
        let others = stalled.filter(is_apart).filter(|it| it.last_run.is_none());
        let is_loop = view.code.text(&first.branch.test).starts_with("while ");
        let others = others.filter(|it| view.code.assigns(it.branch, &first.branch.test, is_loop));
        let is_leaders = |it: &Stalled<'_>| goal == Goal::Answer && Some(it.id) == preferred;
        let is_direct = |it: &Stalled<'_>| view.code.assigns(it.branch, &first.branch.test, false);
        if let Some(before) = others.min_by_key(|it| (!is_leaders(it), !is_direct(it))) {
            // A follower's condition, or a loop that has nothing to do, only waits for the leader's decision.
            let decides = rank.0 && (is_loop || is_leaders(before) && !is_leaders(first));
            ranked.retain(|it| !std::ptr::eq(it.1, before));
            ranked.insert(usize::from(!decides), (rank, before));
        }
    }
    for (at, (rank, Stalled { id, branch, last_run })) in ranked.into_iter().enumerate().take(MAX_TOLD) {
        if at > 0 && (!rank.0 || !way.is_empty()) {
            break;
        }
        tell(view, (*id, branch), *last_run, notes);
    }
}

/// Tells of a branch that last ran at `last_run`, and of the last test of its condition in a replica.
fn tell(view: &View<'_>, (id, branch): (Id, &Branch), last_run: Option<Duration>, notes: &mut Notes) {
    let probe = view.replica(id).probes.iter().rfind(|it| !it.is_raised && view.place_of(it) == Some(&branch.test));
    let probe = probe.filter(|it| branch.last_test <= it.time + STEP);
    let point = probe.map_or_else(|| view.after(id, branch.last_test), |it| view.at_probe(id, it));
    let (first, until) = (Place { line: branch.line, ..branch.test.clone() }, view.watched_until.unwrap_or_default());
    let ran = last_run.map_or_else(|| "never ran".to_owned(), |it| format!("last ran at {}", seconds(it)));
    let limit = if until + GRACE < view.report.duration {
        format!(" (watched until {})", seconds(until))
    } else {
        String::new()
    };
    let text = format!(
        "{} {ran} in any replica{limit}, though {id} {} at {}",
        view.code.place(&first),
        tested(view, &branch.test, probe),
        seconds(point.time),
    );
    notes.add_captioned(point, text, excerpts::skipped(view, point, [&branch.test, &first], probe, ran + &limit));
}
