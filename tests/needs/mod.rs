//! Tests that need something that a machine may lack, such as a program or a client library. All packages use this file.
//!
//! Such a test fails with the name of what is missing. So only `--features all-tests` builds the programs `server_tools` and
//! `sim_tools`. They have `harness = false`, and each of their modules lists its tests in a function `trials`. A test that is
//! not listed causes a warning about dead code. The test attribute has no effect there.

#![allow(dead_code, reason = "each test program uses a part")]

use std::process::{Command, Stdio};

use libtest_mimic::{Arguments, Trial};

use crate::child;

/// Something that tests need.
#[derive(Clone)]
pub(crate) struct Need {
    /// What this machine lacks; `None` if it has everything.
    missing: Option<String>,
}

impl Need {
    pub(crate) const NOTHING: Need = Need { missing: None };

    pub(crate) fn new(name: &str, is_met: bool) -> Need {
        Need { missing: (!is_met).then(|| name.to_owned()) }
    }

    /// Python with its standard library.
    pub(crate) fn python() -> Need {
        let check = "import asyncio, json, pdb, sys; assert sys.version_info >= (3, 8)";
        Need::probe("Python 3.8 or newer", child::command("python3").args(["-c", check]))
    }

    /// Somebody else's library or program. It is there if the command succeeds.
    pub(crate) fn probe(name: &str, command: &mut Command) -> Need {
        let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        Need::new(name, status.is_ok_and(|status| status.success()))
    }

    pub(crate) fn program(name: &str) -> Need {
        Need::probe(name, child::command(name).arg("--version"))
    }

    pub(crate) fn and(&self, other: &Need) -> Need {
        Need { missing: self.missing.clone().or_else(|| other.missing.clone()) }
    }

    pub(crate) fn trial(&self, name: &str, test: impl FnOnce() + Send + 'static) -> Trial {
        let Some(missing) = self.missing.clone() else {
            return Trial::test(name, || {
                test();
                Ok(())
            });
        };
        Trial::test(format!("{name} (needs {missing})"), move || Err(format!("missing: {missing}").into()))
    }
}

/// Runs named groups of tests, and ends the program. The tests start in this order, so long ones should come first.
pub(crate) fn run(groups: impl IntoIterator<Item = (&'static str, Vec<Trial>)>) {
    let mut arguments = Arguments::from_args();
    arguments.test_threads = arguments.test_threads.or_else(|| std::env::var("RUST_TEST_THREADS").ok()?.parse().ok());
    let trials = groups.into_iter().flat_map(|(name, trials)| trials.into_iter().map(move |it| it.with_kind(name)));
    libtest_mimic::run(&arguments, trials.collect()).exit();
}

/// Marks a test as slow, so that only `.ci/long` runs it.
pub(crate) fn slow(trial: Trial) -> Trial {
    trial.with_ignored_flag(true)
}

/// Makes an array of trials from a [`Need`] and the names of functions.
#[allow(unused_macros, reason = "each test program uses a part")]
macro_rules! trials {
    ($need:expr, [$($test:ident),+ $(,)?]) => {
        [$($need.trial(stringify!($test), $test)),+]
    };
}
#[allow(unused_imports, reason = "each test program uses a part")]
pub(crate) use trials;
