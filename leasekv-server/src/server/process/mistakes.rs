//! Switches on a deliberate bug (a *mistake*), to show that the fault-injection test detects it. The environment
//! variable `LEASEKV_MISTAKE` names the bug. This module is compiled only with the Cargo feature `mistakes`.

use leasekv::consensus::mistakes::Mistake;
use log::warn;

use crate::member::Options;

const VARIABLE: &str = "LEASEKV_MISTAKE";
/// The bugs that can be switched on. The fault test detects them with its faults `learner` and `restart-cut-off`.
const OFFERED: [Mistake; 2] = [Mistake::LearnersCount, Mistake::LeaseSurvivesRestart];

/// Adds the mistake that the environment names, if any, to `options`.
pub(super) fn add_to(mut options: Options) -> Result<Options, String> {
    let Some(name) = std::env::var_os(VARIABLE) else {
        return Ok(options);
    };
    let mistake = OFFERED
        .into_iter()
        .find(|mistake| name == *format!("{mistake:?}"))
        .ok_or_else(|| format!("{VARIABLE} is {name:?}, but must be one of {OFFERED:?}"))?;
    warn!("making the deliberate mistake {mistake:?}");
    options.consensus.mistake = Some(mistake);
    Ok(options)
}
