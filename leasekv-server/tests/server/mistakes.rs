//! Tests of the way back after a mistake.

#[path = "../import"]
#[allow(dead_code, reason = "the program `server_tools` uses the rest")]
mod import {
    pub(super) mod contents;
    pub(super) mod programs;
}

mod page;
mod putting_back;
mod restoring;
