//! Tests of the HTML reports in a real browser, as a user opens them. The browser is a headless Chromium, which the
//! tests control through its WebDriver.
//!
//! The tests compare each page with the trace that it was made from. They are ignored by default, because they need
//! Chromium and its driver. Run them with `cargo test --features all-tests --test sim browser:: -- --ignored`, or with
//! `.ci/long browser`. If the browser is missing, they fail rather than pass unchecked.
//!
//! With `LEASEKV_SCREENSHOTS=DIR`, some tests also save screenshots in that directory.

mod exactness;
mod failures;
mod following;
mod foreign;
mod results;
mod runs;
mod source;
mod storms;
mod suites;
mod sweeps;
mod traces;
mod violations;
mod webdriver;
mod wrong_reads;
