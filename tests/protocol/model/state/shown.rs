//! Formats a model checker state as text, for debugging a violated invariant.

use std::fmt;

use leasekv::kv::Command;

use super::State;

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for view in self.views() {
            let log: Vec<String> = view
                .entries()
                .map(|entry| match entry.command() {
                    None => format!("no-op@{}", entry.term),
                    Some(Command::Put(put)) => {
                        format!("put {}@{} by {}", put.mid, entry.term, put.answerer)
                    }
                    Some(Command::TakeOver(it)) => {
                        let term = entry.term;
                        format!("{} takes over from {} after {}@{term}", it.by, it.from, it.after)
                    }
                })
                .collect();
            writeln!(
                f,
                "{}{} {:?} in term {}, at {}, commit {}, applied {}, {log:?}",
                view.id(),
                if self.is_disconnected(view.id()) { " away" } else { "" },
                view.role(),
                view.term(),
                view.now(),
                view.commit_index(),
                view.service().applied(),
            )?;
        }
        for envelope in self.in_flight() {
            writeln!(f, "on its way: {envelope}")?;
        }
        write!(f, "{:?} {:?} {:?}", self.counts, self.history, self.broken)
    }
}
