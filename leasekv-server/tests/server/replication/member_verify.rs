//! Tests of `member verify`, which compares the keys of all members.

use std::fs;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::certificates::Authority;
use crate::child;
use crate::client::{Value, assert_matches, request};
use crate::cluster::Cluster;
use crate::operator::{member_command, run_with_status};

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn equal_members_pass_while_clients_write() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.join();
    let (addresses, is_over) = (cluster.addresses(), AtomicBool::new(false));
    let outputs = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut connection = None;
            for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let key = format!("key {number}");
                addresses.submit_with_retries(&mut connection, &["SET", &key, "1", "PX", "20"]);
                addresses.submit_with_retries(&mut connection, &["RPUSH", "list", &key]);
            }
        });
        let line = format!("verify --at {}", cluster.running_addresses());
        let commands = [(); 3].map(|()| {
            scope.spawn({
                let mut command = member_command(&line);
                move || run_with_status(&mut command, 0)
            })
        });
        let outputs = commands.map(|it| it.join());
        is_over.store(true, Ordering::Relaxed);
        outputs
    });
    for text in outputs.map(|it| it.expect("it passes")) {
        assert!(text.contains("member 0004 at") && text.contains("the same keys"), "{text}");
    }
    cluster.kill(3);
    let expected = format!("0004 at {} was NOT COMPARED", cluster.address(3));
    cluster.assert_member_fails("verify --timeout 5", 1, &expected);
}

/// Makes a member differ: it gets the snapshot of a copy of its directory, in which an entry was skipped.
#[test]
fn a_member_that_differs_is_named_with_the_key() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.submit_with_retries(&["SET", "odd\nkey", "old"]);
    cluster.submit_with_retries(&["SET", "odd\nkey", "new"]);
    cluster.await_value(1, "odd\nkey", "new");
    assert!(cluster.terminate(1).success());
    let copy = tempfile::tempdir().expect("a directory");
    for name in ["header", "log-000000000001"] {
        fs::copy(cluster.data_dir(1).join(name), copy.path().join(name)).expect("a file");
    }
    let with_copy = |line: String| {
        let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        let output = command.args(line.split(' ')).arg("--data").arg(copy.path()).output();
        String::from_utf8_lossy(&output.expect("it runs").stderr).into_owned()
    };
    let index = (1..1_000).find(|index| with_copy(format!("--dump --skip-entry {index}")).contains("\"new\""));
    assert_eq!(with_copy(format!("member recover --force --skip-entry {}", index.expect("the entry"))), "");
    for file in fs::read_dir(copy.path()).expect("a directory").flatten() {
        if file.file_name().to_string_lossy().starts_with("snapshot-") {
            fs::copy(file.path(), cluster.data_dir(1).join(file.file_name())).expect("a file");
        }
    }
    cluster.restart(1);

    let line = format!("verify --at {}", cluster.running_addresses());
    let text = run_with_status(&mut member_command(&line), 1);
    assert_eq!(text.matches("DIFFERS").count(), 1, "{text}");
    assert!(text.contains(&format!("0002 at {} DIFFERS", cluster.address(1))), "{text}");
    assert!(text.contains(r#""odd\nkey" in database 0"#) && !text.contains("first"), "{text}");

    cluster.kill(1);
    cluster.join();
    cluster.run_member("replace 2 4");
    cluster.run_member("verify");
}

#[test]
fn members_are_compared_with_a_password_and_tls() {
    let (directory, authority) = (tempfile::tempdir().expect("a directory"), Authority::new());
    authority.issue(directory.path(), "127.0.0.1");
    let [cert, key, ca, password] =
        ["cert", "key", "ca", "password"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&password, "secret").expect("a file");
    let client = format!("--tls-ca {ca} --password-file {password}");
    let options = format!("{client} --tls-cert {cert} --tls-key {key}");
    let options: Vec<&str> = options.split(' ').collect();
    let cluster = Cluster::start_with(3, &options, Some(authority.client_config()));
    cluster.assert_member_fails(&format!("verify --tls-ca {ca}"), 1, "needs its password");
    cluster.run_member(&format!("verify {client}"));
}

/// Each entry is then the outcome of a trial, so the checkpoint must travel with one.
#[test]
fn verify_passes_under_a_steady_load_of_scripts() {
    let cluster = Cluster::with_slow_syncs(3, &[], 5);
    let (mut client, is_done) = (cluster.leader_client(), AtomicBool::new(false));
    let script = request(&["EVAL", "return redis.call('RPUSH', 'list', math.random(100))", "0"]);
    client.send(&script.repeat(2_000)).expect("it is read");
    let verified = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                assert_matches!(client.read(), Ok(Value::Integer(_)));
                client.send(&script).expect("it is read");
            }
        });
        let verify = || (0..3).for_each(|_| drop(cluster.run_member("verify")));
        let verified = std::panic::catch_unwind(AssertUnwindSafe(verify));
        is_done.store(true, Ordering::Relaxed);
        verified
    });
    assert!(verified.is_ok());
}
