//! Tests of `--users-file`, mostly with the manual's users. `redis/rights.rs` has the rights to each command.

use std::fs;

use crate::backup::dump_at::{PROGRAM, command};
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, MEMBERS_PASSWORD, await_text, users_of_manual};
use crate::operator::run_with_status;
use crate::stalls::Stalls;

const ADMIN: &str = "user admin on >ADMIN-PASSWORD ~* &* +@all\n";
const NO_KEY: &str = "ACL failure in script: No permissions to access a key";
const REFUSED_KEY: &str = "NOPERM No permissions to access a key";

fn start(count: usize, options: &[&str]) -> Cluster {
    Cluster::with_users(count, &format!("{}{ADMIN}", users_of_manual()), options)
}

/// Sends the requests between semicolons, and checks that the last reply contains `expected`.
#[track_caller]
fn assert_reply(client: &mut Client, lines: &str, expected: &str) {
    let replies: Vec<Value> = lines.split("; ").map(|line| client.submit_line(line)).collect();
    let text = match replies.last().expect("a reply") {
        list @ (Value::List(_) | Value::Null) => format!("{list:?}"),
        other => other.text(),
    };
    assert!(text.contains(expected), "{lines}: {text}");
}

#[test]
fn a_login_needs_an_enabled_user_or_an_operator() {
    let cluster = start(1, &[]);
    let (mut listen, mut standalone) = (cluster.client(0), cluster.standalone_client(0));
    assert_reply(&mut standalone, &format!("AUTH {MEMBERS_PASSWORD}"), "WRONGPASS");
    for client in [&mut listen, &mut standalone] {
        assert_reply(client, "HELLO 2 AUTH app APP-PASSWORD; ACL WHOAMI", "app");
        assert_reply(client, &format!("AUTH admin {MEMBERS_PASSWORD}; CLIENT INFO"), " user=app ");
        assert_reply(client, "MULTI; AUTH admin ADMIN-PASSWORD; EXEC", "EXECABORT");
        assert_reply(client, "CLIENT TRACKING ON; AUTH reader READER-PASSWORD", "cannot change its user");
        assert_reply(client, "RESET; GET app:1", "NOAUTH");
        assert_reply(client, "AUTH reader READER-PASSWORD; MULTI; GET app:1; EXEC", "List([Null])");
        assert_reply(client, "ONCE token SETT app:1 1", "unknown command");
        assert_reply(client, "SET app:1 1", "NOPERM User reader has no permissions to run the 'set' command");
    }
    cluster.reload_users("user default on >DEFAULT-PASSWORD ~a +get");
    assert_reply(&mut cluster.standalone_client(0), &format!("AUTH {MEMBERS_PASSWORD}; GET b"), "NOPERM");
    assert_reply(&mut cluster.client(0).logged_in("default"), "GET b", "NOPERM");
    assert_reply(&mut cluster.client(0), "GET b", "Null");
    assert_reply(&mut cluster.client(0), "INFO", "acl_access_denied_cmd:2\r\nacl_access_denied_key:2\r\n");
    cluster.await_log(0, "(user default) is refused get on the key \"b\"");
    assert!(!cluster.log(0).contains("PASSWORD"));
}

#[test]
fn scripts_and_functions_keep_their_rights_at_each_member_and_across_a_failover() {
    let mut cluster = start(3, &[]);
    let library = "#!lua name=tools\nredis.register_function{function_name='get', flags={'no-writes'}, \
                   callback=function(_, args) return redis.call('GET', args[1]) end}";
    let (leader, mut operator) = (cluster.leader(), cluster.leader_client());
    cluster.standalone_client(0).logged_in("admin").submit(&["FUNCTION", "LOAD", library]);
    let sha1 = operator.submit_line("SCRIPT LOAD return(redis.call('GET',ARGV[1]))").text();
    let assert_is_restricted = |client: &mut Client| {
        for (key, expected) in [("app:none", "Null"), ("foreign", NO_KEY)] {
            for call in ["FCALL get", "FCALL_RO get", &format!("EVALSHA {sha1}"), &format!("EVALSHA_RO {sha1}")] {
                assert_reply(client, &format!("SELECT 2; {call} 0 {key}"), expected);
                assert_reply(client, &format!("MULTI; {call} 0 {key}; EXEC"), expected);
                assert_reply(client, &format!("WATCH app:1; MULTI; {call} 0 {key}; EXEC"), expected);
            }
            assert_reply(client, &format!("ONCE {} FCALL get 0 {key}", rand::random::<u64>()), expected);
        }
        assert_reply(client, "EVAL return(redis.acl_check_cmd('GET','app:1')) 0", "1");
        assert_reply(client, "EVAL return(redis.acl_check_cmd('GET','foreign')) 0", "Null");
    };
    let mut clients = [1, 2].map(|offset| cluster.standalone_client((leader + offset) % 3).logged_in("app"));
    clients[0].submit_line("CLIENT TRACKING ON");
    clients.iter_mut().chain([&mut operator.logged_in("app")]).for_each(assert_is_restricted);
    cluster.kill(leader);
    clients.iter_mut().for_each(assert_is_restricted);
}

#[test]
fn a_flush_in_a_script_is_logged_by_the_member_of_its_client() {
    let cluster = start(3, &[]);
    let (leader, follower) = (cluster.leader(), (cluster.leader() + 1) % 3);
    for (position, client) in [(follower, cluster.standalone_client(follower)), (leader, cluster.client(leader))] {
        client.logged_in("admin").submit_line("EVAL redis.call('FLUSHALL') 0");
        cluster.await_log(position, "(user admin) has run FLUSHALL");
    }
}

#[test]
fn each_user_has_its_own_tokens() {
    let cluster = start(1, &[]);
    for _ in 0..2 {
        assert_reply(&mut cluster.client(0), "ONCE token INCRBY foreign 7", "7");
        assert_reply(&mut cluster.client(0).logged_in("app"), "ONCE token INCR app:1", "1");
        assert_reply(&mut cluster.client(0).logged_in("admin"), "MULTI; ONCE token INCR app:1; EXEC", "2");
    }
}

#[test]
fn even_a_user_with_all_rights_does_not_reach_operators() {
    let cluster = start(1, &[]);
    let (mut operator, mut admin) = (cluster.client(0), cluster.client(0).logged_in("admin"));
    let id = operator.submit_line("CLIENT ID").text();
    admin.submit_line("CLIENT LIST").assert_lacks("user=default");
    assert_reply(&mut admin, &format!("CLIENT KILL ID {id}"), "0");
    assert_reply(&mut admin, &format!("CLIENT TRACKING ON REDIRECT {id}"), "does not exist");
    assert_reply(&mut admin, "MONITOR", "OK");
    operator.submit_line("EVAL redis.call('GET','hidden') 0");
    operator.logged_in("app").submit_line("GET app:1");
    for expected in ["\"AUTH\" \"(redacted)\"", "app:1"] {
        admin.read().expect("a line").assert_contains(expected);
    }
}

#[test]
fn a_reload_changes_rights_and_passwords_and_removes_users() {
    let cluster = start(1, &[]);
    let [mut app, mut reader, mut admin] =
        ["app", "reader", "admin"].map(|it| cluster.standalone_client(0).logged_in(it));
    cluster.reload_users("user default off\nuser app on +@all -flushal");
    cluster.await_log(0, "line 2: word 5: it denies an unknown command");
    app.send(&request(&["BLPOP", "app:jobs", "0"])).expect("a connection");
    await_text("it blocks", || admin.submit_line("CLIENT LIST"), "flags=b");

    cluster.reload_users(&users_of_manual().replace(" ~app:*", " ~shop:*").replace("READER-", "NEW-"));
    assert!(admin.is_closed());
    assert_eq!(app.read().expect("a reply").text(), REFUSED_KEY);
    assert_reply(&mut app, "SET shop:1 1", "OK");
    assert_reply(&mut reader, "AUTH reader READER-PASSWORD", "WRONGPASS");
    assert_reply(&mut reader, "AUTH reader NEW-PASSWORD", "OK");
    assert_reply(&mut cluster.client(0), "RPUSH app:jobs 1; LLEN app:jobs", "1");
    assert_reply(&mut cluster.client(0), "CLIENT KILL USER default SKIPME no", "0");
    assert_reply(&mut cluster.client(0), "CLIENT KILL USER reader", "1");
    assert!(reader.is_closed());
}

/// A file in which `rules` take rights from `admin`.
fn admin_with(rules: &str) -> String {
    format!("user default off\n{} {rules}", ADMIN.trim_end())
}

/// Sends a request as `admin`, and waits until the member has taken it.
fn begin(cluster: &Cluster, position: usize, client: Client, line: &str) -> Client {
    let (mut client, words) = (client.logged_in("admin"), Vec::from_iter(line.split(' ')));
    let (id, mut operator) = (client.submit_line("CLIENT ID").text(), cluster.client(position));
    client.send(&request(&words)).expect("a connection");
    let shown = format!("cmd={} ", words[0].to_lowercase());
    await_text(line, || operator.submit(&["CLIENT", "LIST", "ID", &id]), &shown);
    client
}

#[test]
fn a_reload_cancels_only_the_waiting_requests_that_have_lost_their_right() {
    let cluster = start(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    let mut other = cluster.standalone_client(follower).logged_in("admin");
    assert_reply(&mut other, "XGROUP CREATE stream group $ MKSTREAM; EVAL return(1) 0", "1");
    let [mut kept, refused @ ..] = [
        "BRPOP kept 0",
        "BLPOP kept lost 0",
        "BLMOVE kept lost LEFT LEFT 0",
        "BZPOPMIN kept 0",
        "XREAD BLOCK 0 STREAMS stream $",
        "XREADGROUP GROUP group one BLOCK 0 STREAMS stream >",
    ]
    .map(|line| begin(&cluster, follower, cluster.standalone_client(follower), line));
    cluster.reload_users(&admin_with("resetkeys ~kept -bzpopmin"));
    for mut client in refused {
        client.read().expect("a reply").assert_starts_with("NOPERM");
        assert_reply(&mut client, "BLPOP kept 0.001", "Null");
    }
    assert_reply(&mut other, "EVAL return(redis.call('GET','lost')) 0", NO_KEY);
    assert_reply(&mut other, "LPUSH kept job", "1");
    assert_eq!(kept.read().expect("a reply"), Value::List(vec![Value::bulk("kept"), Value::bulk("job")]));
}

#[test]
fn pops_that_are_under_way_at_a_reload_are_answered_and_do_not_wait_again() {
    let (mut cluster, stalls) = (start(1, &[]), Stalls::build());
    cluster.terminate(0);
    cluster.set_shell_prelude(&stalls.prelude());
    cluster.restart(0);
    for connect in [Cluster::standalone_client, Cluster::client] {
        for rules in ["resetkeys", "off"] {
            cluster.reload_users(&admin_with(""));
            assert_reply(&mut connect(&cluster, 0).logged_in("admin"), "LPUSH jobs job", "1");
            stalls.hang_syncs();
            let [mut first, mut second] =
                [(); 2].map(|()| begin(&cluster, 0, connect(&cluster, 0), "BLMOVE jobs done LEFT LEFT 0"));
            cluster.reload_users(&admin_with(rules));
            stalls.release_syncs();
            assert_eq!(first.read().expect("a reply").text(), "job");
            match rules {
                "off" => assert!(first.is_closed() && second.is_closed()),
                _ => assert_eq!(second.read().expect("a reply").text(), REFUSED_KEY),
            }
        }
    }
}

#[test]
fn a_queued_transaction_meets_the_rights_of_a_reload() {
    let cluster = start(1, &[]);
    let by_sha1 = "EVALSHA bc70ae583496ef68242126e5f723b4224435af02 0";
    for (queued, rules, expected) in [
        ("INCR a; INCR b", "resetkeys ~b", "to touch the specified keys\"), Integer(1)]"),
        ("SELECT 1; INCR a; INCR b", "resetkeys ~a", "Integer(1), Error(\"NOPERM ACLs rules changed"),
        ("PUBLISH a 1", "resetchannels", "one of the channels"),
        ("CLIENT SETNAME a; CLIENT GETNAME", "-client|setname", "or subcommand\"), Null]"),
        ("EVAL return(redis.call('GET','a')) 0", "resetkeys", NO_KEY),
        (by_sha1, "-eval", "[Integer(7)]"),
        (&format!("PING; ONCE token {by_sha1}"), "-evalsha", "NOPERM"),
        ("SELECT 1; INCR a", "-select", "EXECABORT"),
    ] {
        cluster.reload_users(&admin_with(""));
        let mut client = cluster.standalone_client(0).logged_in("admin");
        assert_reply(&mut client, &format!("EVAL_RO return(7) 0; MULTI; {queued}"), "QUEUED");
        cluster.reload_users(&admin_with(rules));
        assert_reply(&mut client, "EXEC", expected);
    }
}

#[test]
fn a_reload_closes_those_who_may_no_longer_subscribe_monitor_or_track() {
    let cluster = start(1, &[]);
    for (line, enough, too_little) in [
        ("SUBSCRIBE a", "resetchannels &a*", "resetchannels &b"),
        ("SUBSCRIBE a", "-publish", "-subscribe"),
        ("PSUBSCRIBE ab*", "resetchannels &ab*", "resetchannels &a*"),
        ("SSUBSCRIBE a", "resetchannels &a", "resetchannels"),
        ("MONITOR", "resetkeys", "-@admin"),
        ("CLIENT TRACKING ON", "-set", "-client|tracking"),
    ] {
        cluster.reload_users(&admin_with(""));
        let mut client = cluster.standalone_client(0).logged_in("admin");
        client.submit_line(line);
        cluster.reload_users(&admin_with(enough));
        client.submit_line("PING");
        (line == "MONITOR").then(|| client.read().expect("its own line"));
        cluster.reload_users(&admin_with(too_little));
        assert!(client.is_closed(), "{line}");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_reload_closes_a_disabled_user_who_does_not_read() {
    let cluster = start(1, &[]);
    assert_reply(&mut cluster.client(0), "SETRANGE long 999999 x", "1000000");
    let _client = begin(&cluster, 0, cluster.client(0), &format!("MGET{}", " long".repeat(30)));
    cluster.reload_users(&admin_with("off"));
    cluster.await_log(0, "its user admin is removed or disabled");
    assert!(!cluster.log(0).contains("has read nothing"));
}

#[test]
fn a_server_starts_neither_with_a_bad_file_nor_without_a_password() {
    let directory = tempfile::tempdir().expect("a directory");
    for (users, expected) in
        [("\u{feff}user default on (+get)", "users: line 1: word 4"), ("user default off", "members' password")]
    {
        fs::write(directory.path().join("users"), users).expect("a file");
        let mut server = command(PROGRAM, "--data data --listen 127.0.0.1:1 --insecure --users-file users");
        let said = run_with_status(server.current_dir(&directory), 2);
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn the_tools_work_as_users_through_a_failover_and_a_change_of_password() {
    let (mut cluster, directory) = (start(3, &[]), tempfile::tempdir().expect("a directory"));
    let at = cluster.running_addresses();
    let tool = |line: &str, password: &str| {
        let mut tool = command(PROGRAM, &format!("{line} --at {at}"));
        tool.env("LEASEKV_PASSWORD", password).current_dir(&directory);
        tool
    };
    assert_reply(&mut cluster.standalone_client(0).logged_in("app"), "SET app:1 kept", "OK");
    assert!(run_with_status(&mut tool("--dump --user backup", "BACKUP-PASSWORD"), 0).contains("kept"));
    assert!(run_with_status(&mut tool("--dump --user app", "APP-PASSWORD"), 2).contains("NOPERM"));
    assert!(run_with_status(&mut tool("member list --user admin", "ADMIN-PASSWORD"), 0).contains("leader"));
    assert!(run_with_status(&mut tool("member remove 2 --user admin", "ADMIN-PASSWORD"), 1).contains("NOPERM"));

    cluster.reload_users(&(users_of_manual().replace("BACKUP-", "NEW-") + "user mover on >secret ~* +@all"));
    cluster.kill(cluster.leader());
    let file = fs::File::create(directory.path().join("backup")).expect("a file");
    run_with_status(tool("--dump --user backup", "NEW-PASSWORD").stdout(file), 0);
    assert_reply(&mut cluster.leader_client(), "FLUSHALL", "OK");
    run_with_status(&mut tool("import backup --user mover", "secret"), 0);
    assert_reply(&mut cluster.leader_client(), "GET app:1", "kept");
}
