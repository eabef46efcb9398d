//! Tests of renewing certificates and passwords while a cluster works.

use std::process::Command;
use std::time::SystemTime;
use std::{fs, thread};

use rcgen::date_time_ymd;
use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};
use crate::places::metric;
use crate::proxy::Proxy;

#[test]
fn a_metric_has_the_time_until_the_certificate_in_use_expires() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    let issue =
        |year| authority.issue_with(directory.path(), "127.0.0.1", |it| it.not_after = date_time_ymd(year, 1, 1));
    let [cert, key, ca] = ["cert", "key", "ca"].map(|name| directory.path().join(name).display().to_string());
    let address = free_addresses(1)[0];
    let assert_expiry = |year| {
        let now = || SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs() as f64;
        let (before, left, after) = (now(), metric(address, "leasekv_certificate_expiry_seconds"), now());
        assert!((before..=after).contains(&(date_time_ymd(year, 1, 1).unix_timestamp() as f64 - left)), "{left}");
    };
    issue(2090);
    let options = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca, "--http", &address.to_string()];
    let cluster = Cluster::start_with(1, &options, Some(authority.client_config()));
    issue(2091);
    assert_expiry(2090);
    cluster.signal(0, Signal::HUP);
    cluster.await_log(0, "reloaded the TLS files");
    assert_expiry(2091);
}

#[test]
fn the_members_password_changes_in_three_rounds_while_links_are_reset() {
    // The lines of a file are one password.
    const OLD: &str = "old\nlines";
    let directory = tempfile::tempdir().expect("a directory");
    let files =
        |position: usize| ["first", "second"].map(|it| format!("{}/{it}{position}", directory.path().display()));
    let write = |position, passwords: [&str; 2]| {
        for (file, password) in files(position).iter().zip(passwords) {
            fs::write(file, format!("{password}\n")).expect("a file");
        }
    };
    let (addresses, mut cluster) = (free_addresses(3), Cluster::launch(0, &[], None));
    let proxies: Vec<Proxy> = addresses.iter().copied().map(Proxy::start).collect();
    cluster.set_peers(&proxies.iter().map(|it| it.address).collect::<Vec<_>>());
    for address in addresses {
        let position = cluster.add(address);
        let [first, second] = files(position);
        write(position, [OLD, ""]);
        cluster.restart_with(position, &["--password-file", &first, "--second-password-file", &second]);
    }
    let count = |text: &str| (0..3).map(|it| cluster.log(it).matches(text).count()).sum::<usize>();
    let accepts = |position, password| cluster.client(position).submit(&["AUTH", password]) == Value::ok();
    let await_links =
        |before| wait_until("six links are new", || (count("linked to member") >= before + 6).then_some(()));
    await_links(0);
    assert!(!accepts(0, "old") && !accepts(0, "new") && !accepts(0, ""));

    for passwords in [[OLD, "new"], ["new", OLD], ["new", ""]] {
        for position in 0..3 {
            let (reloads, links) = (count("passwords for --listen:"), count("linked to member"));
            write(position, passwords);
            cluster.signal(position, Signal::HUP);
            wait_until("it has reloaded", || (count("passwords for --listen:") > reloads).then_some(()));
            proxies.iter().for_each(Proxy::reset);
            await_links(links);
            assert!(accepts(position, "new"));
            assert_eq!(accepts(position, OLD), passwords.contains(&OLD));
        }
    }
    assert_eq!(count("password is wrong"), 0);

    write(0, ["", "other"]);
    cluster.signal(0, Signal::HUP);
    cluster.await_log(0, "keeping the previous passwords");
    assert!(accepts(0, "new") && !accepts(0, "other"));
    wait_until("a write succeeds", || {
        (0..3).find(|position| {
            let mut client = cluster.client(*position);
            client.submit(&["AUTH", "new"]);
            client.try_submit(&["SET", "a", "1"]).is_ok_and(|reply| reply == Value::ok())
        })
    });
}

#[test]
fn a_password_from_a_pipe_is_not_read_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let pipe = format!("{}/password", directory.path().display());
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    let cluster = thread::scope(|scope| {
        scope.spawn(|| fs::write(&pipe, "secret").expect("a reader"));
        Cluster::start(1, &["--password-file", &pipe])
    });
    cluster.signal(0, Signal::HUP);
    cluster.await_log(0, "is not a regular file");
    assert_eq!(cluster.client(0).submit(&["AUTH", "secret"]), Value::ok());
}
