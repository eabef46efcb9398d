//! Tests of the script `./run`: which replica it plays, and when it builds. They run a copy of it in a temporary
//! checkout, with a stand-in for `cargo`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

use crate::child;

/// Sets up a checkout and a student's directory. Its `cargo` counts its calls, and provides the bench under test.
const SETUP: &str = r#"
mkdir -p bin student checkout/src checkout/leasekv-server/redis/lua checkout/leasekv-server/redis/src
cp "$ROOT/run" checkout/
ln -s "$ROOT/configs" checkout/configs
touch builds checkout/leasekv-server/build.rs checkout/leasekv-server/redis/lua/meter.h checkout/leasekv-server/redis/src/op.rs
cat >bin/cargo <<END
#!/bin/sh
echo >>"$PWD/builds"
ln -sf "$BENCH" "$PWD/checkout/target/quick/leasekv-sim"
ln -sf "$(command -v env)" "$PWD/checkout/target/quick/leasekv-server"
END
printf '#!/bin/sh\n' >bin/cluster
printf '#!/usr/bin/env python3\n' >student/3700kvstore
chmod +x bin/* student/*
"#;
/// Stands in for `make`. The bench's program contains the replica, so `./run` takes it for a build of the replica.
const MAKE: &str = r#"ln -s "$BENCH" checkout/3700kvstore && ln -s "$BENCH" checkout/4730kvstore"#;

struct Machine(TempDir);

impl Machine {
    fn new() -> Machine {
        let machine = Machine(TempDir::new().unwrap());
        machine.shell(SETUP);
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs shell commands, which must succeed, and returns their standard output.
    fn shell(&self, commands: &str) -> String {
        let output = child::command("sh")
            .args(["-ec", commands])
            .current_dir(&self.0)
            .env("PATH", format!("{}:{}", self.path("bin").display(), std::env::var("PATH").unwrap()))
            .env("ROOT", concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
            .env("BENCH", env!("CARGO_BIN_EXE_leasekv-sim"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{commands}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the replica that the first line of a command's output names.
    fn replica_of(&self, command: &str) -> String {
        let said = self.shell(&format!("{command} --seed 1 | head -n 1"));
        let replica = said.split_once(" with ").and_then(|(_, rest)| rest.split_once(", seed "));
        replica.unwrap_or_else(|| panic!("{command}: {said}")).0.to_owned()
    }

    fn builds(&self) -> usize {
        fs::read_to_string(self.path("builds")).unwrap().lines().count()
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_checkout_plays_its_sources_instead_of_what_make_has_built() {
    let machine = Machine::new();
    machine.shell(MAKE);
    assert_eq!(machine.replica_of("cd checkout; ./run put"), "the built-in replica leasekv");
    assert_eq!(machine.replica_of("cd checkout; ./run put --virtual"), "the built-in replica leasekv in virtual time");
    assert_eq!(machine.replica_of("cd checkout; ./run -r 4730kvstore put"), "./4730kvstore");
}

#[test]
fn a_students_program_still_plays() {
    let machine = Machine::new();
    machine.shell(MAKE);
    assert_eq!(machine.replica_of("cd student; ../checkout/run put"), "./3700kvstore");

    machine.shell("mv checkout/3700kvstore student/built; mv student/3700kvstore checkout/4730kvstore");
    machine.shell("cp -P student/built checkout/3700kvstore");
    assert_eq!(machine.replica_of("cd checkout; ./run put"), "./4730kvstore");

    // Outside the checkout, even a build of this project's replica counts as a student's program.
    machine.shell("mv student/built student/3700kvstore");
    assert_eq!(machine.replica_of("cd student; ../checkout/run put"), "./3700kvstore");
}

#[test]
fn the_server_is_built_again_when_a_command_or_its_lua_changes() {
    let machine = Machine::new();
    machine.shell("checkout/run cluster; checkout/run cluster");
    assert_eq!(machine.builds(), 1);
    for (source, builds) in [("build.rs", 2), ("redis/lua/meter.h", 3), ("redis/src/op.rs", 4)] {
        let file = File::open(machine.path("checkout/leasekv-server").join(source)).unwrap();
        file.set_modified(SystemTime::now() + Duration::from_secs(3600)).unwrap();
        machine.shell("checkout/run cluster");
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        machine.shell("checkout/run cluster");
        assert_eq!(machine.builds(), builds, "{source}");
    }
}
