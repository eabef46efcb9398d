//! Tests of encrypted connections. Members also check each other's certificates.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, IsCa, date_time_ymd};
use rustix::process::Signal;
use rustls::{ClientConnection, StreamOwned};

use crate::addresses::free_addresses;
use crate::backup::dump_at::{PROGRAM, command};
use crate::certificates::Authority;
use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, Transport, await_reply, wait_until};
use crate::operator::run_with_status;

#[test]
fn clients_and_members_speak_encrypted_and_strangers_are_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |folder: &str, name: &str| {
        let path = directory.path().join(folder).join(name);
        path.to_str().expect("a plain name").to_owned()
    };
    // Issues a certificate into `folder`. The returned options use it, and trust the authority in the folder "a".
    let options = |authority: &Authority, folder: &str| {
        fs::create_dir(directory.path().join(folder)).expect("a directory");
        authority.issue(&directory.path().join(folder), "127.0.0.1");
        let (cert, key, ca) = (path(folder, "cert"), path(folder, "key"), path("a", "ca"));
        ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca].map(str::to_owned)
    };
    let authority = Authority::new();
    let trusted = options(&authority, "a");
    let trusted: Vec<&str> = trusted.iter().map(String::as_str).collect();
    let tls = authority.client_config();
    let mut cluster = Cluster::start_with(3, &trusted, Some(tls));
    assert_eq!(cluster.submit_with_retries(&["SET", "a", &"x".repeat(1_000_000)]), Value::ok());
    assert_eq!(cluster.submit_with_retries(&["STRLEN", "a"]), Value::Integer(1_000_000));
    // These replies do not fit into a socket's buffer, so the server must send them in several writes.
    let mut client = cluster.leader_client();
    client.send(&request(&["GET", "a"]).repeat(20)).expect("it is read");
    for _ in 0..20 {
        assert_eq!(client.read().expect("a reply").text().len(), 1_000_000);
    }

    let mut plain = Client::connect(cluster.address(0)).expect("it listens");
    assert_matches!(plain.try_submit(&["PING"]), Err(_));

    // A server with a certificate of another authority must not become a member.
    cluster.terminate(2);
    let foreign = options(&Authority::new(), "b");
    let foreign: Vec<&str> = foreign.iter().map(String::as_str).collect();
    cluster.set_options(&[]);
    cluster.spawn(2, &foreign);
    wait_until("both sides refuse", || {
        let is_refused = cluster.log(0).contains("invalid peer certificate");
        (is_refused && cluster.log(2).contains("received fatal alert")).then_some(())
    });
    assert!(
        !cluster.log(2).lines().skip_while(|line| !line.contains("exiting")).any(|line| line.contains("linked to"))
    );
    cluster.await_log(2, "not signed by an authority");
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}

/// The options for the files that [`Authority::issue`] writes.
fn tls_options(directory: &Path) -> Vec<String> {
    let option = |name| [format!("--tls-{name}"), directory.join(name).display().to_string()];
    ["cert", "key", "ca"].map(option).concat()
}

#[test]
fn a_certificate_that_no_member_accepts_is_refused_at_a_reload_and_at_the_start() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    authority.issue(directory.path(), "127.0.0.1");
    let options = tls_options(directory.path());
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let mut cluster = Cluster::start_with(2, &options, Some(authority.client_config()));
    cluster.terminate(1);
    type Change = fn(&mut CertificateParams);
    let flaws: [(Change, &str); 4] = [
        (|it| it.not_after = date_time_ymd(2001, 1, 1), "has expired"),
        (|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "CA:FALSE"),
        (|it| it.extended_key_usages = vec![ClientAuth], "lacks serverAuth"),
        (|it| it.extended_key_usages = vec![ServerAuth], "lacks clientAuth"),
    ];
    for (count, (change, reason)) in (1..).zip(flaws) {
        authority.issue_with(directory.path(), "127.0.0.1", change);
        cluster.signal(0, Signal::HUP);
        cluster.await_log(0, reason);
        assert_eq!(cluster.log(0).matches("keeping the previous ones").count(), count);
        cluster.spawn(1, &[]);
        assert!(!cluster.await_exit(1).success());
        cluster.await_log(1, reason);
    }

    let single = Cluster::start_with(1, &options, Some(authority.client_config()));
    assert_eq!(single.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    single.await_log(0, "lacks clientAuth");
}

/// Returns the notes of `status`, which must find the cluster healthy.
pub(crate) fn notes_of_status(cluster: &Cluster, options: &str) -> Vec<String> {
    let line = format!("status --timeout 60 --at {} {options}", cluster.address(0));
    let report = run_with_status(&mut command(PROGRAM, &line), 0);
    report.lines().filter(|line| line.starts_with("note:")).map(str::to_owned).collect()
}

/// Waits until `status` reports `count` members that have refused their TLS files. It must exit with 1.
fn report_with_problems(cluster: &Cluster, ca: &str, count: usize) -> String {
    wait_until("status reports the refusals", || {
        let output = command(PROGRAM, &format!("status --at {} --tls-ca {ca}", cluster.address(0))).output();
        let output = output.expect("it runs");
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        (report.matches("refused TLS files").count() == count && output.status.code() == Some(1)).then_some(report)
    })
}

#[test]
fn a_reload_refuses_a_new_flaw_and_status_fails_until_the_files_are_corrected() {
    let (authority, [own, other]) = (Authority::new(), [(); 2].map(|()| tempfile::tempdir().expect("a directory")));
    [&own, &other].iter().for_each(|directory| authority.issue(directory.path(), "127.0.0.1"));
    let ca = other.path().join("ca").display().to_string();
    let options = tls_options(own.path());
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let mut cluster = Cluster::start_with(3, &options, Some(authority.client_config()));
    let reload = |cluster: &Cluster| (0..3).for_each(|position| cluster.signal(position, Signal::HUP));
    let with_wrong_name = || authority.issue(own.path(), "other.example");
    let with_wrong_authority = || {
        let foreign = tempfile::tempdir().expect("a directory");
        Authority::new().issue(foreign.path(), "127.0.0.1");
        fs::copy(foreign.path().join("ca"), own.path().join("ca")).expect("a file");
    };
    let mistakes: [(&dyn Fn(), &str); 2] =
        [(&with_wrong_name, "not valid for the name 127.0.0.1"), (&with_wrong_authority, "not signed by an authority")];
    for (make_mistake, flaw) in mistakes {
        make_mistake();
        reload(&cluster);
        report_with_problems(&cluster, &ca, 3);
        (0..3).for_each(|position| cluster.await_log(position, flaw));

        authority.issue(own.path(), "127.0.0.1");
        reload(&cluster);
        assert_eq!(notes_of_status(&cluster, &format!("--tls-ca {ca}")), [""; 0]);
    }
    for position in 0..3 {
        cluster.terminate(position);
        cluster.restart(position);
        assert_eq!(notes_of_status(&cluster, &format!("--tls-ca {ca}")), [""; 0]);
    }
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}

/// The server is stopped while the input arrives, so that it finds all of it in one turn, in the order of arrival.
#[test]
fn a_connected_client_is_served_before_the_handshakes_of_new_ones() {
    const NEW_CLIENTS: i64 = 200;
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    authority.issue(directory.path(), "127.0.0.1");
    let options = tls_options(directory.path());
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let cluster = Cluster::start_with(1, &options, Some(authority.client_config()));
    assert_eq!(cluster.submit_with_retries(&["SET", "n", "0"]), Value::ok());
    let mut connected = cluster.leader_client();
    let mut new_clients = Vec::from_iter((0..NEW_CLIENTS).map(|_| {
        let connection = ClientConnection::new(authority.client_config(), "127.0.0.1".try_into().expect("a name"));
        let socket = TcpStream::connect(cluster.address(0)).expect("it listens");
        let mut stream = StreamOwned::new(connection.expect("TLS"), socket);
        stream.conn.write_tls(&mut stream.sock).expect("it is open");
        stream
    }));
    // Each client reads the server's part of the handshake, and keeps its own last message.
    for stream in &mut new_clients {
        while stream.conn.is_handshaking() {
            assert_ne!(stream.conn.read_tls(&mut stream.sock).expect("it is open"), 0);
            stream.conn.process_new_packets().expect("a valid handshake");
        }
    }
    assert_eq!(connected.submit(&["GET", "n"]), Value::bulk("0"));

    cluster.signal(0, Signal::STOP);
    let state = format!("/proc/{0}/task/{0}/stat", cluster.process_ids()[0]);
    wait_until("it has stopped", || fs::read_to_string(&state).ok()?.contains(") T ").then_some(()));
    new_clients.iter_mut().for_each(|stream| stream.write_all(b"INCR n\r\n").expect("it is open"));
    connected.send(&request(&["INCR", "n"])).expect("it is open");
    cluster.signal(0, Signal::CONT);
    assert_eq!(connected.read().expect("a reply"), Value::Integer(1));
    await_reply("all are served", || connected.submit(&["GET", "n"]), &Value::bulk(&(NEW_CLIENTS + 1).to_string()));
}

#[test]
fn a_certificate_of_a_new_authority_is_adopted_only_together_with_that_authority() {
    let (old, new, directory) = (Authority::new(), Authority::new(), tempfile::tempdir().expect("a directory"));
    let [cert, ca] = ["cert", "ca"].map(|name| directory.path().join(name).display().to_string());
    old.issue(directory.path(), "127.0.0.1");
    let old_ca = fs::read_to_string(&ca).expect("a file");
    let options = tls_options(directory.path());
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let [single, cluster] = [1, 2].map(|count| Cluster::start_with(count, &options, Some(old.client_config())));
    let notes = || notes_of_status(&cluster, &format!("--tls-ca {ca}")).concat();

    // The first of these certificates is not valid yet.
    for (position, year) in [(0, 2090), (1, 2020)] {
        new.issue_with(directory.path(), "127.0.0.1", |it| it.not_before = date_time_ymd(year, 1, 1));
        fs::write(&ca, &old_ca).expect("a file");
        cluster.signal(position, Signal::HUP);
        cluster.await_log(position, "First add its authority");
    }
    let report = report_with_problems(&cluster, &ca, 2);
    assert_eq!(report.matches(&format!("could not reload {cert},")).count(), 2);
    single.signal(0, Signal::HUP);
    single.await_log(0, "the certificate has changed");

    new.issue(directory.path(), "127.0.0.1");
    fs::write(&ca, old_ca + &fs::read_to_string(&ca).expect("a file")).expect("a file");
    for position in 0..2 {
        cluster.signal(position, Signal::HUP);
        cluster.await_log(position, "the certificate has changed");
    }
    assert!(!notes().contains("reload") && !notes().contains("authority"));
}

#[test]
fn members_with_separate_authorities_start_and_reload_but_get_a_note() {
    let members = [(); 2].map(|()| (Authority::new(), tempfile::tempdir().expect("a directory")));
    let both = members[0].1.path().join("both");
    // Each member trusts only the authority of the other.
    let issue = || {
        members.iter().for_each(|(authority, directory)| authority.issue(directory.path(), "127.0.0.1"));
        let files = members.each_ref().map(|(_, directory)| directory.path().join("ca"));
        let texts = files.each_ref().map(|file| fs::read(file).expect("a file"));
        files.iter().rev().zip(&texts).for_each(|(file, text)| fs::write(file, text).expect("a file"));
        fs::write(&both, texts.concat()).expect("a file");
    };
    issue();
    let (addresses, mut cluster) = (free_addresses(2), Cluster::launch(0, &[], None));
    cluster.set_peers(&addresses);
    for (address, (_, directory)) in addresses.into_iter().zip(&members) {
        let position = cluster.add(address);
        cluster.spawn(position, &Vec::from_iter(tls_options(directory.path()).iter().map(String::as_str)));
    }
    let notes = notes_of_status(&cluster, &format!("--tls-ca {}", both.display()));
    assert_eq!(notes.concat().matches("is not signed by an authority").count(), 2, "{notes:?}");
    issue();
    cluster.signal(0, Signal::HUP);
    cluster.await_log(0, "the certificate has changed");
}

#[test]
fn a_joiner_with_a_wrong_name_in_its_certificate_is_told_so() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    authority.issue(directory.path(), "127.0.0.1");
    let options = tls_options(directory.path());
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let mut cluster = Cluster::start_with(1, &options, Some(authority.client_config()));
    authority.issue(directory.path(), "other.example");
    let joiner = cluster.add(free_addresses(1)[0]);
    cluster.spawn(joiner, &["--join", &cluster.address(0).to_string()]);
    assert!(!cluster.await_exit(joiner).success());
    cluster.await_log(joiner, "not valid for the name 127.0.0.1");
}

#[test]
fn an_unusable_key_is_named_with_its_cause() {
    let (directory, other) = (tempfile::tempdir().expect("a directory"), rcgen::KeyPair::generate().expect("a key"));
    Authority::new().issue(directory.path(), "127.0.0.1");
    let read = |name| fs::read_to_string(directory.path().join(name)).expect("a file");
    for (key, cause) in [
        (read("key").replace("PRIVATE", "ENCRYPTED PRIVATE").into_bytes(), "has a passphrase"),
        (read("cert").into_bytes(), "no private key"),
        (other.serialize_der(), "not in PEM format"),
        (other.serialize_pem().into_bytes(), "does not belong to the key"),
    ] {
        fs::write(directory.path().join("key"), key).expect("a file");
        let mut server = crate::child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        server.args(["--listen", "127.0.0.1:0", "--data"]).arg(directory.path().join("data"));
        let output = server.args(tls_options(directory.path())).output().expect("a program");
        assert!(
            output.status.code() == Some(2) && String::from_utf8_lossy(&output.stderr).contains(cause),
            "{output:?}"
        );
    }
}

#[test]
fn an_application_may_have_any_certificate_and_failed_handshakes_are_logged() {
    let (authority, [own, former]) = (Authority::new(), [(); 2].map(|()| tempfile::tempdir().expect("a directory")));
    authority.issue(own.path(), "127.0.0.1");
    Authority::new().issue(former.path(), "application");
    let options = tls_options(own.path());
    let options: Vec<&str> = options.iter().map(String::as_str).chain([STANDALONE]).collect();
    let cluster = Cluster::start_with(1, &options, Some(authority.client_config()));
    cluster.standalone_client(0);
    let ping = |address| -> io::Result<[u8; 5]> {
        let connection = ClientConnection::new(
            authority.config_with_identity(former.path()),
            "127.0.0.1".try_into().expect("a name"),
        );
        let (mut stream, mut reply) =
            (StreamOwned::new(connection.expect("TLS"), TcpStream::connect(address)?), [0; 5]);
        stream.write_all(b"PING\r\n")?;
        stream.read_exact(&mut reply).map(|()| reply)
    };
    assert_eq!(&ping(cluster.standalone_address(0)).expect("a reply"), b"+PONG");
    assert!(ping(cluster.address(0)).is_err());
    cluster.await_log(0, "a client should send none");
    for _ in 0..100 {
        assert_matches!(
            Client::connect(cluster.standalone_address(0)).expect("it listens").try_submit(&["PING"]),
            Err(_)
        );
    }
    cluster.await_log(0, "must begin with rediss://");
    cluster.await_log(0, "further connections that were closed");
}

#[test]
fn tools_without_the_right_tls_ca_fail_at_once_unless_another_address_remains() {
    let cluster = Cluster::start_over(Transport::Tls, 1, &[]);
    let (at, plain, files) = (cluster.address(0), Cluster::start(1, &[]), tempfile::tempdir().expect("a directory"));
    Authority::new().issue(files.path(), "127.0.0.1");
    fs::write(files.path().join("backup"), request(&["SET", "a", "b"])).expect("a file");
    let run = |line: String, status| {
        let mut tool = command(PROGRAM, &line);
        run_with_status(tool.args(["--timeout", "30"]).current_dir(&files), status)
    };
    for (tool, status) in [("import backup", 1), ("member list", 1), ("member verify", 1), ("--dump", 2)] {
        for (option, expected) in [("", "--tls-ca FILE is needed"), (" --tls-ca ca", "invalid peer certificate")] {
            let said = run(format!("{tool} --at {at}{option}"), status);
            assert!(said.matches(expected).count() == 1 && !said.contains("waiting"), "{tool}{option}: {said}");
        }
        run(format!("{tool} --at {at},{}", plain.address(0)), 0);
    }
}

/// Members do this while their peer is paused.
#[test]
fn a_handshake_that_the_other_side_gives_up_is_not_blamed_on_the_certificate() {
    let cluster = Cluster::start_over(Transport::Tls, 1, &[]);
    let begin = |authority: Authority| {
        let tls = ClientConnection::new(authority.client_config(), cluster.address(0).ip().into()).expect("a client");
        StreamOwned::new(tls, TcpStream::connect(cluster.address(0)).expect("it listens"))
    };
    let mut impatient = begin(Authority::new());
    impatient.conn.send_close_notify();
    while impatient.conn.wants_write() {
        impatient.conn.write_tls(&mut impatient.sock).expect("it is open");
    }
    cluster.await_log(0, "the TLS handshake has failed");
    assert!(!cluster.log(0).contains("may not trust"));

    let mut distrustful = begin(Authority::new());
    distrustful.write_all(b"PING\r\n").expect_err("it has another authority");
    cluster.await_log(0, "may not trust this server's certificate");
}
