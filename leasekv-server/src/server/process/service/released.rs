//! Deprecated functions. They are kept so that code written for earlier releases still compiles.

use rustix::io::Errno;

use super::status;

/// The exit status if the options cannot be read.
#[deprecated = "it guesses the cause from the text; use `exit_status`"]
pub fn status_of_options(problem: &str) -> u8 {
    status(problem.contains("(os error "))
}

/// The exit status if startup fails after the options have been read.
#[deprecated = "it guesses the cause from the text; use `exit_status`"]
pub fn status_of_start(problem: &str) -> u8 {
    status(!problem.ends_with(&Errno::ADDRINUSE.to_string()))
}
