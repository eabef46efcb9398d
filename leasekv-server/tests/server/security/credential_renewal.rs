//! Tests of renewing certificates and passwords while a cluster works.

use std::net::SocketAddr;
use std::time::SystemTime;
use std::{fs, thread};

use rcgen::date_time_ymd;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::child;
use crate::client::Value;
use crate::clients::reserved_connections::metric;
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::proxy::Proxy;
use crate::security::tls::notes_of_status;
use crate::stalls::Stalls;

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
    make_pipe(&pipe);
    let cluster = thread::scope(|scope| {
        scope.spawn(|| fs::write(&pipe, "secret").expect("a reader"));
        Cluster::start(1, &["--password-file", &pipe])
    });
    cluster.signal(0, Signal::HUP);
    cluster.await_log(0, "is not a regular file");
    assert_eq!(cluster.client(0).submit(&["AUTH", "secret"]), Value::ok());
}

fn make_pipe(path: &str) {
    assert!(child::command("mkfifo").arg(path).status().expect("it runs").success());
}

/// A single server with all the files that SIGHUP reads. Each password is the name of its file.
struct Reloading {
    cluster: Cluster,
    http: SocketAddr,
    directory: TempDir,
    _stalls: Stalls,
}

impl Reloading {
    const FILES: [(&str, &str); 6] = [
        ("--tls-cert", "cert"),
        ("--tls-key", "key"),
        ("--tls-ca", "ca"),
        ("--password-file", "first"),
        ("--second-password-file", "second"),
        ("--standalone-password-file", "standalone"),
    ];

    fn start() -> Reloading {
        let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
        authority.issue(directory.path(), "127.0.0.1");
        let path = |name: &str| directory.path().join(name).display().to_string();
        Self::FILES[3..].iter().for_each(|(_, name)| fs::write(path(name), name).expect("a file"));
        let (addresses, stalls) = (free_addresses(2), Stalls::build());
        let mut options = Self::FILES.map(|(option, name)| format!("{option}={}", path(name))).to_vec();
        options.extend([STANDALONE.to_owned(), format!("--http={}", addresses[1])]);
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let mut cluster = Cluster::launch(0, &options, Some(authority.client_config()));
        cluster.set_shell_prelude(&stalls.prelude());
        cluster.add(addresses[0]);
        cluster.restart(0);
        Reloading { cluster, http: addresses[1], directory, _stalls: stalls }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Sends SIGHUP, and waits until the metric has this value.
    fn reload(&self, failed: u8) {
        self.cluster.signal(0, Signal::HUP);
        self.await_metric(failed);
    }

    fn await_metric(&self, failed: u8) {
        let is_shown = || metric(self.http, "leasekv_reload_failed").total_cmp(&failed.into()).is_eq();
        wait_until(&format!("reload_failed is {failed}"), || is_shown().then_some(()));
    }

    /// Whether `--listen` and the standalone port accept a password.
    fn accepts(&self, password: &str) -> [bool; 2] {
        let clients = [self.cluster.client(0), self.cluster.standalone_client(0)];
        clients.map(|mut client| client.submit(&["AUTH", password]) == Value::ok())
    }
}

#[test]
fn status_names_the_member_and_the_file_of_a_failed_reload() {
    let server = Reloading::start();
    let options = format!("--tls-ca {} --password-file {}", server.path("ca"), server.path("first"));
    for (_, name) in Reloading::FILES {
        let (path, aside) = (server.path(name), server.path("aside"));
        fs::rename(&path, &aside).expect("a file");
        server.reload(1);
        fs::rename(&aside, &path).expect("a file");
        let notes = notes_of_status(&server.cluster, &options);
        assert!(notes.concat().contains(&format!("member 0001 could not reload {path},")), "{notes:?}");
        server.reload(0);
    }
    assert_eq!(notes_of_status(&server.cluster, &options), [""; 0]);
}

#[test]
fn a_reload_lets_nobody_in_with_a_comment() {
    let server = Reloading::start();
    for (_, name) in &Reloading::FILES[3..] {
        fs::write(server.path(name), "#Managed by Puppet\n").expect("a file");
        server.reload(1);
        assert_eq!(server.accepts("#Managed by Puppet"), [false; 2]);
        assert!(server.accepts(name).contains(&true));
        fs::write(server.path(name), name).expect("a file");
        server.reload(0);
    }
}

#[test]
fn a_reload_tells_generated_passwords_from_unfilled_templates() {
    let server = Reloading::start();
    let (_, name) = Reloading::FILES[3];
    for password in ["[k3Jd9x-Qp2]", "{x8Hq!z2Lp0v}", "<T7w&e4Rm>", "%u5N#c1Yb%", "$Zr4_n8Kq", "$z&4_n8,q"] {
        fs::write(server.path(name), password).expect("a file");
        server.reload(0);
        wait_until("it is accepted", || server.accepts(password).contains(&true).then_some(()));
    }
    for template in ["$app_password", "$REDIS_PASSWORD2", "%APP_PASSWORD%", "<PASSWORD2>", "{{.Values.password2}}"] {
        fs::write(server.path(name), template).expect("a file");
        server.reload(1);
        assert_eq!(server.accepts(template), [false; 2], "{template}");
        fs::write(server.path(name), name).expect("a file");
        server.reload(0);
    }
}

/// Follows "Change the applications' password" in `security.md`, for clients that log in without a name.
#[test]
fn applications_change_their_password_without_a_refused_login() {
    let own = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&own, "old\n").expect("a file");
    let option = format!("--standalone-password-file={}", own.path().display());
    let cluster = Cluster::with_users(3, "user default on ~* &* +@all\n", &[&option]);
    let works = |position, password| {
        let mut client = cluster.standalone_client(position);
        client.submit(&["AUTH", password]) == Value::ok() && client.submit(&["SET", "a", password]) == Value::ok()
    };
    let everywhere = |password| (0..3).all(|position| works(position, password));
    let mut connected = cluster.standalone_client(0);
    assert_eq!(connected.submit(&["AUTH", "old"]), Value::ok());

    cluster.reload_users("user default on >new ~* &* +@all\n");
    assert!(everywhere("old") && everywhere("new"));

    fs::write(&own, "new\n").expect("a file");
    for position in 0..3 {
        cluster.signal(position, Signal::HUP);
        wait_until("the old password is refused", || {
            assert!(everywhere("new"));
            (!works(position, "old")).then_some(())
        });
    }
    cluster.reload_users("user default on ~* &* +@all\n");
    assert!(everywhere("new"));
    assert_eq!(connected.submit(&["GET", "a"]), Value::bulk("new"));
}

#[test]
fn a_pipe_in_the_place_of_any_file_fails_the_reload_and_stops_nothing() {
    let mut server = Reloading::start();
    server.await_metric(0);
    for (_, name) in Reloading::FILES {
        let (path, aside) = (server.path(name), server.path("aside"));
        fs::rename(&path, &aside).expect("a file");
        make_pipe(&path);
        server.reload(1);
        server.cluster.await_log(0, &format!("{name}\" is not a regular file"));
        assert_eq!(["second", "standalone"].map(|it| server.accepts(it)), [[true, false], [false, true]]);
        fs::rename(&aside, &path).expect("a file");
        server.reload(0);
    }
    assert!(server.cluster.terminate(0).success());

    // At the start, the server waits for the pipe's writer, but not beyond SIGTERM.
    fs::remove_file(server.path("key")).expect("a file");
    make_pipe(&server.path("key"));
    fs::write(server.path("first"), "first ").expect("a file");
    server.cluster.spawn(0, &[]);
    server.cluster.await_log(0, "ends with white space");
    assert!(server.cluster.terminate(0).success());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_file_that_hangs_delays_neither_clients_nor_other_files_nor_the_end() {
    let mut server = Reloading::start();
    let hang = |name| Stalls::hang_file(&server.path(name));
    fs::write(server.path("standalone"), "new").expect("a file");
    let hanging = [hang("key"), hang("second")];
    server.reload(1);
    server.cluster.await_log(0, "previous ones: reading the files has not finished");
    server.cluster.await_log(0, "of --listen: reading the files has not finished");
    assert_eq!(["second", "new"].map(|it| server.accepts(it)), [[true, false], [false, true]]);

    // Files that arrive late are used.
    fs::write(server.path("second"), "late").expect("a file");
    hanging.iter().for_each(|marker| fs::remove_file(marker).expect("a file"));
    server.await_metric(0);
    assert_eq!(server.accepts("late"), [true, false]);

    // The next reload does not wait for one that never ends.
    let marker = hang("standalone");
    server.reload(1);
    fs::write(server.path("standalone"), "newer").expect("a file");
    Stalls::spare_later_calls(&marker);
    server.reload(0);
    assert_eq!(server.accepts("newer"), [false, true]);
    assert!(server.cluster.terminate(0).success());
}

#[test]
fn white_space_in_a_password_gets_a_warning_at_a_reload_at_the_start_and_from_a_tool() {
    let mut server = Reloading::start();
    assert!(!server.cluster.log(0).contains("white space"));
    let warnings = [
        ("first", "one \r\n", "line 1 ends"),
        ("second", "\ttwo\n", "line 1 begins"),
        ("standalone", "\r\n\r\nfour \r\n", "line 3 ends"),
    ]
    .map(|(name, text, flaw)| {
        fs::write(server.path(name), text).expect("a file");
        format!("{}: {flaw} with white space", server.path(name))
    });
    server.cluster.signal(0, Signal::HUP);
    warnings.iter().for_each(|warning| server.cluster.await_log(0, warning));
    server.cluster.terminate(0);
    server.cluster.restart(0);
    assert_eq!(warnings.each_ref().map(|warning| server.cluster.log(0).matches(warning).count()), [2; 3]);
    let accepted = ["one ", "\ttwo", "four ", "one", "two", "four"].map(|it| server.accepts(it).contains(&true));
    assert_eq!(accepted, [true, true, true, false, false, false]);
    let list = format!("list --password-file {} --tls-ca {}", server.path("first"), server.path("ca"));
    assert!(server.cluster.run_member(&list).contains(&warnings[0]));
}
