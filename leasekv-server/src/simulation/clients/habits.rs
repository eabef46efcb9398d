//! How the random clients of a run behave.

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::CLIENTS;
use crate::simulation::world::Plan;
use crate::simulation::{pick, pick_some};

/// A kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It follows the leader at the cluster port.
    Redirected,
    Readonly,
    Standalone,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Set,
    Get,
    /// Creates a write-once key, or appends to a list.
    Add,
    ReadOnce,
}

#[derive(Debug)]
pub(crate) struct Habits {
    /// The role of each client.
    pub(super) roles: Vec<Role>,
    /// The kinds of requests that take part, each as often as its weight.
    pub(super) work: Vec<Work>,
    /// The share of pipelines that end with a `WATCH`.
    pub(super) watching: f64,
    /// The share of turns in which a client that waits for replies sends another pipeline, and in which it leaves.
    pub(super) hurrying: f64,
    pub(super) leaving: f64,
}

impl Habits {
    pub(super) fn new(plan: &Plan, rng: &mut Xoshiro256PlusPlus) -> Habits {
        let usual = if plan.has_standalone { Role::Standalone } else { Role::Redirected };
        let mut roles = vec![usual; CLIENTS];
        (roles[0], roles[1]) = (if plan.has_locks { Role::Redirected } else { Role::Readonly }, Role::Redirected);
        let work = match plan.has_locks {
            true => vec![Work::Set, Work::Get],
            false => vec![Work::Set, Work::Get, Work::Add, Work::Add, Work::ReadOnce, Work::ReadOnce],
        };
        let all = Habits { roles, work, watching: 0.0, hurrying: 0.0, leaving: 0.0 };
        if plan.is_quiet {
            return Habits { roles: vec![usual], ..all };
        }
        if !plan.is_varied {
            return all;
        }
        // The last client stays, because one must write.
        let mut roles = all.roles;
        roles.pop();
        roles.retain(|_| rng.random_bool(0.7));
        roles.push(usual);
        Habits {
            roles,
            work: if rng.random() { all.work } else { pick_some(&all.work, rng) },
            watching: pick(&[0.0, 0.2, 0.2, 1.0], rng),
            hurrying: pick(&[0.0, 0.3, 1.0, 1.0], rng),
            leaving: pick(&[0.0, 0.0, 0.1], rng),
        }
    }
}
