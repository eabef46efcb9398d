//! Servers whose wall clock is wrong.

use std::fs;

use crate::child;
use crate::cluster::Cluster;
use crate::operator::run_with_status;

/// A library that adds `SHIFT` seconds to the time of day.
const SHIFTED_CLOCK: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += atoi(getenv("SHIFT"));
    return result;
}
"#;

impl Cluster {
    /// Adds `seconds` to the wall clock of the servers that are started from now on.
    pub(crate) fn shift_wall_clock(&mut self, seconds: i32) {
        let (source, library) =
            (self.data_dir(0).with_file_name("clock.c"), self.data_dir(0).with_file_name("clock.so"));
        if !library.exists() {
            fs::write(&source, SHIFTED_CLOCK).expect("a file");
            run_with_status(child::command("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]), 0);
        }
        self.set_shell_prelude(&format!("export LD_PRELOAD='{}' SHIFT={seconds}; ", library.display()));
    }
}
