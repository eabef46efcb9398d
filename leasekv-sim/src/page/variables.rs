//! The replicas' variables for the page, each with the list of its changes. `assets/variables.js` reads this JSON.
//!
//! If they are too large, all variables get the same share of the space, and those that need less leave the rest to the
//! others. So a term is known for the whole run, and a timer only around the failure.

use serde_json::{Value as Json, json};

use super::legible::legible;
use super::size;
use crate::record::sight::{Change, Edit, Replica, Value};
use crate::record::time::nanoseconds;

/// The largest number of variables of all replicas together.
const MAX_VARIABLES: usize = 3_000;
/// The longest text of a value, or of an item in a list or dict.
const MAX_CHARACTERS: usize = 400;
const MAX_NAME_CHARACTERS: usize = 100;

/// The changes of one variable, and the size of each as JSON.
#[derive(Clone, Default)]
struct History<'a> {
    changes: Vec<&'a Change>,
    sizes: Vec<usize>,
}

/// Returns the variables of each replica, in about `max_bytes` bytes.
pub(super) fn to_json(replicas: &[Replica], moment_ns: u64, max_bytes: usize) -> Vec<Json> {
    let most = MAX_VARIABLES / replicas.len().max(1);
    let histories: Vec<Vec<History<'_>>> = replicas.iter().map(|it| histories(it, most)).collect();
    let share = share(histories.iter().flatten().map(|it| it.sizes.iter().sum()).collect(), max_bytes);
    let of_replica = |(replica, histories): (&Replica, &Vec<History<'_>>)| {
        let variables = replica.variables.iter().zip(histories).map(|(variable, history)| {
            let mut object = history.within(share, moment_ns);
            object["name"] = json!(legible(&variable.name, MAX_NAME_CHARACTERS));
            object["scope"] = json!(variable.scope);
            object
        });
        json!({"list": variables.collect::<Json>(), "left_out": replica.variables.len() - histories.len()})
    };
    replicas.iter().zip(&histories).map(of_replica).collect()
}

/// Returns the histories of a replica's first `most` variables.
fn histories(replica: &Replica, most: usize) -> Vec<History<'_>> {
    let mut histories = vec![History::default(); replica.variables.len().min(most)];
    for change in &replica.changes {
        if let Some(history) = histories.get_mut(change.variable) {
            history.changes.push(change);
            history.sizes.push(size(&encoded(change).to_string()) + 1);
        }
    }
    histories
}

/// Returns the largest size to which `sizes` can be cut so that their sum is at most `total`.
fn share(mut sizes: Vec<usize>, mut total: usize) -> usize {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = total / (sizes.len() - at);
        if *size > share {
            return share;
        }
        total -= size;
    }
    usize::MAX
}

impl History<'_> {
    /// Returns the changes around the moment that fit into `max_bytes`.
    ///
    /// With `is_cut`, the first change sums up all before it. `until` has the order and the time of the first change
    /// that is missing at the end.
    fn within(&self, max_bytes: usize, moment_ns: u64) -> Json {
        let History { changes, sizes } = self;
        if sizes.iter().sum::<usize>() <= max_bytes {
            return json!({"changes": changes.iter().copied().map(encoded).collect::<Json>()});
        }
        let middle = changes.partition_point(|it| nanoseconds(it.time) <= moment_ns);
        let end = middle + fitting(sizes[middle..].iter().copied(), max_bytes / 8);
        let left = max_bytes / 2 - sizes[middle..end].iter().sum::<usize>();
        let begin = middle - fitting(sizes[..middle].iter().rev().copied(), left);
        let mut value = None;
        let last_set = changes[..begin].iter().rposition(|it| matches!(it.edit, Edit::Set(_))).unwrap_or(0);
        changes[last_set..begin].iter().for_each(|it| it.edit.apply(&mut value));
        let first = changes[..begin].last().map(|it| row(it, value.map_or(Json::Null, |it| whole(&it, max_bytes / 2))));
        json!({
            "is_cut": first.is_some(),
            "until": changes.get(end).map(|it| json!([it.order, nanoseconds(it.time)])),
            "changes": first.into_iter().chain(changes[begin..end].iter().copied().map(encoded)).collect::<Json>(),
        })
    }
}

/// Returns how many of the first `sizes` fit into `max_bytes`.
fn fitting(sizes: impl Iterator<Item = usize>, max_bytes: usize) -> usize {
    let left = sizes.scan(max_bytes, |left, size| left.checked_sub(size).map(|rest| *left = rest));
    left.count()
}

fn row(change: &Change, edit: Json) -> Json {
    Json::Array(vec![json!(change.order), json!(nanoseconds(change.time)), json!(change.stack), edit])
}

fn encoded(change: &Change) -> Json {
    let texts = |values: &[Value]| values.iter().map(text).collect::<Json>();
    let edit = match &change.edit {
        Edit::Set(value) => whole(value, usize::MAX),
        Edit::Splice { at, removed, inserted } => json!({"at": at, "removed": removed, "inserted": texts(inserted)}),
        Edit::Update { set, removed } => {
            json!({"set": set.iter().map(entry).collect::<Json>(), "removed": texts(removed)})
        }
        Edit::Gone => Json::Null,
    };
    row(change, edit)
}

/// Encodes a value. A list or dict keeps the last items that fit into `max_bytes`, and `skipped` counts the others.
fn whole(value: &Value, max_bytes: usize) -> Json {
    let last = |mut items: Vec<Json>, kind: &str| {
        let sizes = items.iter().rev().map(|it| size(&it.to_string()) + 1);
        let skipped = if max_bytes == usize::MAX { 0 } else { items.len() - fitting(sizes, max_bytes) };
        json!({"kind": kind, "items": items.split_off(skipped), "skipped": skipped})
    };
    match value {
        Value::List(kind, items) => last(items.iter().map(text).collect(), &legible(kind, MAX_NAME_CHARACTERS)),
        // No class has this name.
        Value::Dict(entries) => last(entries.iter().map(entry).collect(), "{}"),
        Value::Plain(_) | Value::Text(_) | Value::Object(..) => text(value),
    }
}

fn entry((key, value): &(Value, Value)) -> Json {
    Json::Array(vec![text(key), text(value)])
}

fn text(value: &Value) -> Json {
    Json::String(legible(&value.to_string(), MAX_CHARACTERS))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::record::sight::{Scope, Variable};

    const STEPS: usize = 3_000;

    /// In step N, at N ns, the timer becomes N and the log gets the entry N. The term changes only in step 0.
    fn busy_replica() -> Replica {
        let number = |step: usize| Value::Plain(step.to_string().into());
        let change = |step: usize, variable, edit| Change {
            order: step,
            time: Duration::from_nanos(step as u64),
            variable,
            stack: Some(0),
            edit,
        };
        let mut changes =
            vec![change(0, 0, Edit::Set(number(7))), change(0, 2, Edit::Set(Value::List("list".into(), Vec::new())))];
        for step in 0..STEPS {
            changes.push(change(step, 1, Edit::Set(number(step))));
            changes.push(change(step, 2, Edit::Splice { at: step, removed: 0, inserted: vec![number(step)] }));
        }
        let variable = |name: &str| Variable { name: name.to_owned(), scope: Scope::Global };
        Replica { variables: ["term", "timer", "log"].map(variable).to_vec(), changes, ..Replica::default() }
    }

    #[test]
    fn what_fits_is_complete() {
        let timer = &to_json(&[busy_replica()], 0, 1_000_000)[0]["list"][1];
        assert_eq!((timer["changes"].as_array().unwrap().len(), &timer["is_cut"]), (STEPS, &Json::Null));
    }

    #[test]
    fn only_busy_variables_are_cut_and_the_moment_stays() {
        let replicas = to_json(&[busy_replica()], 2_000, 10_000);
        assert!(replicas[0].to_string().len() < 10_000);
        let [term, timer, log] = &replicas[0]["list"].as_array().unwrap()[..] else { panic!("three variables") };
        assert_eq!(term["changes"], json!([[0, 0, 0, "7"]]));
        let changes = timer["changes"].as_array().unwrap();
        assert!(changes.contains(&json!([2_000, 2_000, 0, "2000"])));
        assert_eq!(timer["until"][0], changes.last().unwrap()[0].as_u64().unwrap() + 1);
        let (step, sum) = (log["changes"][0][0].as_u64().unwrap(), &log["changes"][0][3]);
        let items = sum["items"].as_array().unwrap();
        assert_eq!((&log["is_cut"], items.last()), (&json!(true), Some(&json!(step.to_string()))));
        assert_eq!(sum["skipped"].as_u64().unwrap() + items.len() as u64, step + 1);
        assert_eq!(log["changes"][1][3]["at"], step + 1);
    }
}
