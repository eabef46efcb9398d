//! Imports from sources of different kinds.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use rcgen::DnType;

use super::contents::{assert_equal, call, fill, has_command, repeat, send};
use super::evidence::replica_of;
use super::programs::{Redis, Running, import, run};
use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::proxy::Proxy;

/// Imports through a follower, and restores a backup into a second server of the source's kind.
fn move_in_and_out(program: &str) {
    let (source, cluster) = (Redis::start_program(program, &[]), Cluster::start(3, &[]));
    fill(&mut source.client());
    let follower = (cluster.leader() + 1) % 3;
    run(&mut import(&source.url(), cluster.address(follower)), 0, &["imported 22 keys; both sides are equal"]);
    assert_equal(source.client(), cluster.leader_client());

    let script = cluster.leader_client().submit(&["SCRIPT", "LOAD", "return 42"]).text();
    cluster.submit_with_retries(&["CONFIG", "SET", "notify-keyspace-events", "Ex"]);
    let back = Redis::start_program(program, &[]);
    back.restore(&cluster.dump(follower));
    assert_equal(source.client(), back.client());
    assert_eq!(back.client().submit(&["EVALSHA", &script, "0"]), Value::Integer(42));
}

pub(crate) fn redis_7_moves_in_and_out() {
    move_in_and_out("redis-server");
}

pub(crate) fn a_newer_server_moves_in_and_out(program: &str) {
    move_in_and_out(program);

    let (source, target) = (Redis::start_program(program, &[]), Cluster::start(1, &[]));
    if has_command(&mut source.client(), "XNACK") {
        let entries = "XADD jobs 1 a b; XADD jobs 2 a b; XADD jobs 3 a b; XGROUP CREATE jobs g 0";
        send(&mut source.client(), &format!("{entries}; XREADGROUP GROUP g ann STREAMS jobs >"));
        send(&mut source.client(), "XNACK jobs g FATAL IDS 1 3; XNACK jobs g SILENT IDS 1 1; XDEL jobs 1");
        run(&mut import(&source.url(), target.address(0)), 0, &["imported 1 key; both sides are equal"]);
        assert_equal(source.client(), target.client(0));
        [source.client(), target.client(0)].iter_mut().for_each(|client| send(client, "FLUSHALL"));
    }
    send(&mut source.client(), "HSET plain a b");
    if source.client().submit(&["VADD", "vectors", "VALUES", "1", "1", "a"]) == Value::Integer(1) {
        let expected = r#""vectors" in database 0: its type vectorset is not supported"#;
        run(&mut import(&source.url(), target.address(0)), 1, &[expected]);
        assert_eq!(target.client(0).submit(&["EXISTS", "plain", "vectors"]), Value::Integer(1));
    }
}

/// The user lacks `INFO` and `TIME`, and the target accepts only short requests.
pub(crate) fn a_user_who_may_only_read_is_enough() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &["--max-request", "310000", STANDALONE]));
    fill(&mut source.client());
    send(&mut source.client(), "ACL SETUSER m@ver on >p/ss:%@ ~* +@read +select -@dangerous -dump -pexpiretime");
    let url = format!("redis://m%40ver:p%2Fss%3A%25%40@{}/15", source.address);
    run(&mut import(&url, target.standalone_address(0)), 0, &["all databases are copied"]);
    assert_equal(source.client(), target.client(0));

    send(&mut target.client(0), "FLUSHALL");
    send(&mut source.client(), "ACL SETUSER m@ver -select");
    run(&mut import(&url, target.address(0)), 1, &["does not show which databases it has"]);
    run(import(&url, target.address(0)).args(["--database", "0"]), 0, &["imported 17 keys"]);
}

pub(crate) fn passwords_are_needed_and_never_shown() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("password").display().to_string();
    fs::write(&file, "secret\n").expect("a file");
    let (source, target) = (Redis::start(&["--requirepass", "secret"]), Cluster::start(1, &["--password-file", &file]));
    let (from, at) = (source.address, target.address(0));
    let said = [
        run(&mut import(&source.url(), at), 1, &["the source at", "needs a password"]),
        run(&mut import(&format!("redis://:secret2@{from}"), at), 1, &["does not accept"]),
        run(&mut import(&format!("redis://:secret@{from}"), at), 1, &["needs its password, from --password-file"]),
        run(&mut import(&format!("redis://:secret@{from}/x"), at), 2, &["number of a database"]),
        run(&mut import(&format!("redis:/:secret@{from}"), at), 2, &["must begin with redis://"]),
        run(import(&source.url(), at).args(["--source-password-file", &file, "--password-file", &file]), 0, &[]),
        run(
            import(&source.url(), at).envs([("LEASEKV_SOURCE_PASSWORD", "secret\r\n"), ("LEASEKV_PASSWORD", "secret")]),
            0,
            &[],
        ),
    ];
    assert!(!said.concat().contains("secret"), "{said:?}");
}

pub(crate) fn both_sides_may_use_tls() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    // OpenSSL takes a certificate with its issuer's name for a self-signed one.
    authority.issue_with(directory.path(), "127.0.0.1", |it| it.distinguished_name.push(DnType::CommonName, "server"));
    let [cert, key, ca] = ["cert", "key", "ca"].map(|it| directory.path().join(it).display().to_string());
    let port = free_addresses(1)[0].port().to_string();
    let source = Redis::start(&[
        "--tls-port",
        &port,
        "--tls-cert-file",
        &cert,
        "--tls-key-file",
        &key,
        "--tls-ca-cert-file",
        &ca,
    ]);
    send(&mut source.client(), "SET a b");
    let target = Cluster::start_with(1, &["--tls-cert", &cert, "--tls-key", &key], Some(authority.client_config()));
    let command = |scheme: &str, options: &[&str]| {
        let mut command = import(&format!("{scheme}://127.0.0.1:{port}"), target.address(0));
        command.args(["--tls-ca", &ca]).args(options);
        command
    };
    let identity = ["--source-cert", &cert, "--source-key", &key];
    run(&mut command("redis", &["--timeout", "2"]), 1, &["rediss://"]);
    run(&mut command("rediss", &identity), 1, &["--source-ca"]);
    run(&mut command("rediss", &["--source-ca", &ca, "--timeout", "2"]), 1, &["--source-cert"]);
    for (variable, option) in [(&ca, &[][..]), (&key, &["--source-ca", &ca]), (&key, &["--source-ca", &cert])] {
        send(&mut target.client(0), "FLUSHALL");
        run(command("rediss", &identity).args(option).env("SSL_CERT_FILE", variable), 0, &["imported 1 key;"]);
    }
}

pub(crate) fn a_certificate_of_version_1_is_named_with_a_step_that_works() {
    let (directory, target) = (tempfile::tempdir().expect("a directory"), Cluster::start(1, &[]));
    let openssl = |arguments: &str| {
        let output = crate::child::command("bash")
            .args(["-c", &format!("openssl {arguments}")])
            .current_dir(&directory)
            .output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
    };
    let new = "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    openssl(&format!("{new} -x509 -subj /CN=authority -keyout ca-key -out ca"));
    openssl(&format!("{new} -subj /CN=server -keyout key -out request"));
    let sign = "x509 -req -in request -CA ca -CAkey ca-key";
    // Later releases of OpenSSL need an option for the old version.
    openssl(&format!("{sign} -out old -x509v1 || openssl {sign} -out old"));
    let [old, renewed, key, ca] = ["old", "new", "key", "ca"].map(|it| directory.path().join(it).display().to_string());
    let port = free_addresses(1)[0].port().to_string();
    let source = Redis::start(&[
        "--tls-port",
        &port,
        "--tls-cert-file",
        &old,
        "--tls-key-file",
        &key,
        "--tls-auth-clients",
        "no",
    ]);
    let mut command = import(&format!("rediss://127.0.0.1:{port}"), target.address(0));
    run(
        command.args(["--source-ca", &ca]),
        1,
        &["X.509 version 1", "-extfile <(echo subjectAltName=", "CONFIG SET tls-cert-file"],
    );
    openssl(&format!("{sign} -out new -extfile <(echo subjectAltName=IP:127.0.0.1)"));
    assert_eq!(source.client().submit(&["CONFIG", "SET", "tls-cert-file", &renewed]), Value::ok());
    run(&mut command, 0, &["both sides are equal"]);
}

pub(crate) fn sources_that_lack_keys_are_refused() {
    let target = Cluster::start(1, &[]);
    let [unused, bus] = [0, 1].map(|_| free_addresses(1)[0].port().to_string());
    let replica = Redis::start(&["--replicaof", "127.0.0.1", &unused]);
    run(&mut import(&replica.url(), target.address(0)), 1, &["is a replica without a link to its master"]);

    let shard = Redis::start(&["--cluster-enabled", "yes", "--cluster-port", &bus]);
    send(&mut shard.client(), "CLUSTER ADDSLOTSRANGE 0 8000");
    run(&mut import(&shard.url(), target.address(0)), 1, &["is in cluster mode, and does not have all slots"]);
    assert_eq!(target.client(0).submit(&["DBSIZE"]), Value::Integer(0));

    send(&mut shard.client(), "CLUSTER ADDSLOTSRANGE 8001 16383");
    wait_until("the cluster works", || (shard.client().submit(&["SET", "a", "b"]) == Value::ok()).then_some(()));
    let manual = include_str!("../../../docs/server/migrating.md");
    send(&mut shard.client(), manual.lines().find(|line| line.starts_with("ACL SETUSER mover")).expect("a user"));
    let url = format!("redis://mover:PASSWORD@{}", shard.address);
    run(&mut import(&url, target.address(0)), 0, &["imported 1 key;"]);

    send(&mut shard.client(), "ACL SETUSER mover -cluster");
    run(&mut import(&url, target.address(0)), 1, &["refuses CLUSTER SLOTS", "NOPERM"]);
}

/// Starts a proxy that passes on requests of plain text, after `change` has seen them. Returns its URL.
fn start_changing_proxy(source: &Redis, change: fn(&mut [String])) -> String {
    let (listener, address) = (TcpListener::bind("127.0.0.1:0").expect("a port"), source.address);
    let url = format!("redis://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        let (client, server) = (listener.accept().expect("a client").0, TcpStream::connect(address).expect("Redis"));
        client.set_nodelay(true).and(server.set_nodelay(true)).expect("sockets");
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut &server, &mut &client));
            let mut lines = BufReader::new(&client).lines().map_while(Result::ok);
            while let Some(count) = lines.next().and_then(|line| line[1..].parse::<usize>().ok()) {
                let mut words: Vec<String> = lines.by_ref().take(2 * count).skip(1).step_by(2).collect();
                change(&mut words);
                let _ = (&server).write_all(&request(&words.iter().map(String::as_str).collect::<Vec<_>>()));
            }
            let _ = server.shutdown(Shutdown::Both);
        });
    });
    url
}

pub(crate) fn a_scan_that_ends_early_is_noticed() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    repeat(&mut source.client(), 500, "r('SET', i, i, 'EX', 1000)");
    // The second page is the last bucket of the table.
    let url = start_changing_proxy(&source, |words| {
        if words[0] == "SCAN" && words[1] != "0" {
            words[1] = u64::MAX.to_string();
        }
    });
    run(&mut import(&url, target.address(0)), 1, &["counts 500 keys in database 0, but its SCAN lists", "left out"]);

    send(&mut target.client(0), "FLUSHALL");
    send(&mut source.client(), "FLUSHALL; RPUSH list a b c");
    let url = start_changing_proxy(&source, |words| {
        if words[0] == "LRANGE" {
            words[3] = "1".to_owned();
        }
    });
    run(&mut import(&url, target.address(0)), 1, &[r#"differs: "list""#]);
}

pub(crate) fn expired_keys_of_a_paused_source_are_not_missed() {
    let (source, target) = (Redis::start(&["--enable-debug-command", "yes"]), Cluster::start(1, &[]));
    let mut client = source.client();
    send(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0; SET stays 1");
    repeat(&mut client, 500, "r('SET', i, i, 'PX', 1)");
    send(&mut client, "DEBUG SLEEP 0.01; CLIENT PAUSE 600000 WRITE");
    run(&mut import(&source.url(), target.address(0)), 0, &["500 keys", "seem to have expired", "imported 1 key;"]);
}

pub(crate) fn a_redis_that_is_starting_with_a_dump_is_awaited() {
    let (directory, address) = (tempfile::tempdir().expect("a directory"), free_addresses(1)[0]);
    let options = ["--dir", directory.path().to_str().expect("text")];
    let (old, target) = (Redis::start(&options), Cluster::start(1, &[]));
    send(&mut old.client(), "SET a b; SAVE");
    let mut running = Running::start(&mut import(&format!("redis://{address}"), target.address(0)));
    // The second reminder comes after four seconds.
    for _ in 0..3 {
        assert!(running.next_line().starts_with("waiting for the source"));
    }
    let _source = Redis::start_at(address, "redis-server", &options);
    running.expect(0, &["imported 1 key;"]);
}

pub(crate) fn a_single_database_joins_others() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    send(&mut source.client(), "SET left 1; SELECT 2; SET taken 1");
    send(&mut target.client(0), "SET own 1");
    run(import(&source.url(), target.address(0)).args(["--database", "2"]), 0, &["imported 1 key;"]);
    send(&mut source.client(), "RENAME left own");
    assert_equal(source.client(), target.client(0));
}

/// Answers like a Redis whose clock is in 2001. It is loading at first, and its scans repeat keys and members.
fn serve_oddly(connection: TcpStream, is_loading: bool) {
    let mut lines = BufReader::new(&connection).lines().map_while(Result::ok);
    while let Some(count) = lines.next().and_then(|line| line[1..].parse::<usize>().ok()) {
        let words: Vec<String> = lines.by_ref().take(2 * count).skip(1).step_by(2).collect();
        let reply = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            _ if is_loading => "-LOADING Redis is loading the dataset in memory",
            ["TIME"] => "*2 +1000000000 +0",
            ["SCAN", "0", ..] => "*2 +1 *3 +list +set +list",
            ["SCAN", ..] => "*2 +0 *1 +list",
            ["TYPE", key] => &format!("+{key}"),
            ["PEXPIRETIME", _] => ":1000003600000",
            ["LRANGE", ..] => "*2 +a +b",
            ["SSCAN", _, "0", ..] => "*2 +1 *2 +a +b",
            ["SSCAN", ..] => "*2 +0 *1 +a",
            ["SCARD", _] => ":2",
            _ => "-ERR unknown command",
        };
        let reply = if reply.starts_with('-') { reply.to_owned() } else { reply.replace(' ', "\r\n") };
        let _ = (&connection).write_all(format!("{reply}\r\n").as_bytes());
    }
}

pub(crate) fn a_source_with_another_clock_keeps_its_ttls() {
    let (listener, target) = (TcpListener::bind("127.0.0.1:0").expect("a port"), Cluster::start(1, &[]));
    let url = format!("redis://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        listener.incoming().flatten().zip([true, false]).for_each(|(it, at)| serve_oddly(it, at))
    });
    run(
        &mut import(&url, target.address(0)),
        0,
        &["waiting for the source", "LOADING", "only its database 0", "imported 2 keys"],
    );
    let number = |client: &mut Client, words| client.submit(words).text().parse::<i64>().expect("a number");
    assert_eq!(number(&mut target.client(0), &["LLEN", "list"]), 2);
    assert!((3_000..=3_600).contains(&number(&mut target.client(0), &["TTL", "set"])));
}

pub(crate) fn keys_beyond_the_limits_are_named() {
    let (source, target) = (Redis::start(&["--databases", "20"]), Cluster::start(1, &["--max-request", "100000"]));
    let mut client = source.client();
    call(&mut client, &[b"RPUSH", b"huge\x1b\xff", b"a", &vec![0; (16 << 20) + 1]]);
    call(&mut client, &[b"RPUSH", b"wide", b"a", &[0; 100_000], b"b"]);
    send(&mut client, "SETRANGE long 16777216 x; SETRANGE fine 250000 x; SELECT 17; SET far 1");
    let expected = [
        r#"not carried over: "huge\x1b\xff" in database 0: it has an element of more than 16 MiB"#,
        r#"not carried over: "wide" in database 0: an element exceeds the target's --max-request"#,
        r#"not carried over: "long" in database 0: its value has more than 16 MiB"#,
        r#"not carried over: "far" in database 17: the target has only the databases 0 to 15"#,
        "4 keys could not be carried over\n",
    ];
    run(&mut import(&source.url(), target.address(0)), 1, &expected);
    assert_eq!(target.client(0).submit(&["EXISTS", "wide", "long"]), Value::Integer(0));

    call(&mut source.client(), &[b"DEL", b"huge\x1b\xff", b"wide", b"long"]);
    send(&mut client, "DEL far");
    run(&mut import(&source.url(), target.address(0)), 0, &["continuing"]);
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn settings_and_commands_that_the_target_lacks_are_named_before_the_copy() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let assert_warns = |url: &str, expected: &[&str]| {
        send(&mut target.client(0), "FLUSHALL");
        let said = run(&mut import(url, target.address(0)), 0, expected);
        let (before, _) = said.split_once("importing from").expect("a line");
        assert_eq!(before.matches("warning:").count(), expected.len(), "{said}");
    };
    let (_replica, mut client) = (replica_of(&source, "redis-server"), source.client());
    send(&mut client, "SET a b; SLAVEOF NO ONE; MEMORY STATS; MODULE LIST; LASTSAVE; ACL LOG; CLIENT LIST");
    // Both fail. A Sentinel sends the first; the second is counted, but has not run.
    client.submit_line("CONFIG REWRITE");
    client.submit_line("LCS");
    assert_warns(&source.url(), &[]);

    send(&mut client, "CONFIG SET maxmemory-policy allkeys-lru notify-keyspace-events Ex");
    send(&mut client, "GEOSEARCH places FROMLONLAT 0 0 BYRADIUS 1 km; CLIENT UNBLOCK 999");
    let [policy, commands] = ["allkeys-lru", "lacks: CLIENT UNBLOCK, GEOSEARCH."];
    assert_warns(&source.url(), &[policy, commands]);
    assert_eq!(target.client(0).submit_line("CONFIG GET notify-keyspace-events").into_list()[1].text(), "xE");
    let restricted = format!("redis://mover:p@{}", source.address);
    send(&mut client, "ACL SETUSER mover on >p ~* +@all -config");
    assert_warns(&restricted, &[policy, commands]);
    send(&mut client, "ACL SETUSER mover +config -info");
    assert_warns(&restricted, &["does not report its maxmemory", policy]);
}

pub(crate) fn rights_are_advised_only_where_they_can_help() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let without_tracking = Redis::start(&["--rename-command", "CLIENT", "", "--rename-command", "SUBSCRIBE", ""]);
    let without_counter = Proxy::start(source.address);
    without_counter.change_replies(|reply| Some(reply.replace("rdb_changes", "xxx_changes")));
    send(&mut source.client(), "ACL SETUSER a on >p ~* &* +@all -client; ACL SETUSER b on >p ~* &* +@all -info");
    for (url, can_help) in [
        (without_tracking.url(), false),
        (format!("redis://{}", without_counter.address), false),
        (format!("redis://a:p@{}", source.address), true),
        (format!("redis://b:p@{}", source.address), true),
    ] {
        let said = run(import(&url, target.address(0)).arg("--follow"), 1, &["import without --follow"]);
        assert_eq!(said.contains("ACL"), can_help, "{said}");
        run(&mut import(&url, target.address(0)), 0, &["both sides are equal"]);
    }
}
