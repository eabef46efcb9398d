//! Tests of programs that embed a server. This test program plays them, in another process.

use std::{env, fs};

use leasekv_server::server::config::options::GivenOptions;
use leasekv_server::server::config::safeguards::Safeguards;
use leasekv_server::server::config::settings::{Purpose, Settings};
use leasekv_server::server::event_loop;
use leasekv_server::server::process::logging;

use crate::addresses::free_addresses;
use crate::client::Value;
use crate::cluster::Cluster;

#[path = "../../../examples/embedded.rs"]
mod example;

const PROGRAM_VARIABLE: &str = "LEASEKV_TEST_PROGRAM";
const SAFEGUARDS: &str = "keep-history = 1h\nmax-history = 1gb\nreads = lease\nrefuse-flush = yes";

#[test]
#[ignore = "run by another test, as another process"]
fn program() -> Result<(), Box<dyn std::error::Error>> {
    let Ok(program) = env::var(PROGRAM_VARIABLE) else {
        return Ok(());
    };
    if program == "example" {
        return example::main();
    }
    let _log = (program != "serve_without_logger").then(logging::start);
    let mut given = GivenOptions::default();
    given.parse_file("server.conf", &fs::read("server.conf")?)?;
    Ok(event_loop::run_server(Settings::read(given, |_| None, Purpose::Serve)?, Safeguards::default(), None)?)
}

/// Starts [`program`] in place of the server's own, with [`SAFEGUARDS`] in its config file.
fn start(program: &str) -> Cluster {
    let mut cluster = Cluster::launch(0, &[], None);
    cluster.add(free_addresses(1)[0]);
    let (directory, address) = (cluster.data_dir(0), cluster.address(0));
    let ending = if cfg!(target_os = "linux") { "end-with-parent = yes" } else { "" };
    let config = format!("{SAFEGUARDS}\ndata = data\nlisten = {address}\n{ending}");
    fs::create_dir_all(directory.join("data")).expect("a directory");
    fs::write(directory.join("server.conf"), config).expect("a file");
    cluster.set_shell_prelude(&format!(
        "cd '{}'; export {PROGRAM_VARIABLE}={program}; \
         set -- '{}' --ignored --exact operations::embedding::program --nocapture; ",
        directory.display(),
        env::current_exe().expect("this program").display()
    ));
    cluster.restart(0);
    cluster
}

#[test]
fn the_example_obeys_the_config_file_and_keeps_its_keys() {
    let mut cluster = start("example");
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    let reply = cluster.submit_with_retries(&["FLUSHALL"]);
    assert!(matches!(reply, Value::Error(_)), "{reply:?}");
    assert!(cluster.terminate(0).success());
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["GET", "a"]), Value::bulk("1"));
    assert!(!cluster.log(0).contains("is ignored"));
}

#[test]
fn a_program_that_takes_no_safeguards_runs_after_a_warning_of_each_dropped_option() {
    for program in ["serve", "serve_without_logger"] {
        let mut cluster = start(program);
        assert_eq!(cluster.submit_with_retries(&["FLUSHALL"]), Value::ok());
        assert!(cluster.terminate(0).success());
        let log = cluster.log(0);
        for name in ["keep-history", "max-history", "reads", "refuse-flush"] {
            assert!(log.contains(&format!("--{name} is ignored")), "{program}: {name}");
        }
        assert_eq!(log.matches("is ignored").count(), 4);
    }
}

#[test]
fn the_servers_own_program_warns_of_no_safeguard() {
    let options = ["--keep-history", "1h", "--max-history", "1gb", "--reads", "lease", "--refuse-flush"];
    let mut cluster = Cluster::start(1, &options);
    assert!(cluster.terminate(0).success());
    cluster.spawn(0, &["--dump"]);
    assert!(cluster.await_exit(0).success());
    assert!(!cluster.log(0).contains("is ignored"));
}
