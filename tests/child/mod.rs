//! Starts the programs of all tests, so that no result depends on the shell in which `cargo test` runs.
//!
//! `LEASEKV_TEST_LOG=debug` gives those programs `RUST_LOG=debug`.

use std::env;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// The variables that a program inherits. They say where the machine has its programs and temporary files.
const INHERITED: [&str; 5] = ["PATH", "LD_LIBRARY_PATH", "HOME", "TMPDIR", "LLVM_PROFILE_FILE"];

/// After this time, SIGALRM ends a program, so that a test which waits for it fails instead of hanging.
const LIFETIME_SECONDS: u32 = 15 * 60;

/// Like [`Command::new`], with a known environment, the usual umask, default signals and a limited lifetime.
#[allow(unsafe_code)]
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs([("LANG", "C.UTF-8"), ("TZ", "UTC")]);
    command.envs(INHERITED.into_iter().filter_map(|name| Some((name, env::var_os(name)?))));
    command.envs(env::var_os("LEASEKV_TEST_LOG").map(|level| ("RUST_LOG", level)));
    // SAFETY: All these functions are async-signal-safe, and `sigemptyset` initialises the set.
    unsafe {
        command.pre_exec(|| {
            for signal in 1..32 {
                libc::signal(signal, libc::SIG_DFL);
            }
            let mut blocked = std::mem::MaybeUninit::uninit();
            libc::sigemptyset(blocked.as_mut_ptr());
            libc::sigprocmask(libc::SIG_SETMASK, blocked.as_ptr(), std::ptr::null_mut());
            libc::umask(0o022);
            libc::alarm(LIFETIME_SECONDS);
            Ok(())
        });
    }
    command
}
