//! The bench's tests that need nothing but its program. All others are in `sim_tools`.

#[path = "../../tests/child/mod.rs"]
mod child;
mod programs;

#[cfg(feature = "all-tests")]
mod browser;
mod check_cli;
mod determinism;
mod disk_cli;
mod progress;
mod real_time;
mod reference;
mod run_script;
mod simulator_cli;
