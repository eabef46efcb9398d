//! Tests with the data directories that earlier releases have written. `../releases/README.md` describes them.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value as Json, json};

use crate::addresses::free_addresses;
use crate::backup::dump_at::{PROGRAM, dump, run_with_input};
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::Cluster;
use crate::operator::run_with_status;

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/releases");

/// The shell prelude that starts the command in `LEASEKV_EMULATED` instead of the server. `.ci/long platforms` sets it.
pub(crate) fn emulation() -> Option<String> {
    std::env::var("LEASEKV_EMULATED").ok().map(|command| format!("shift; set -- {command} \"$@\"; "))
}

impl Cluster {
    /// Starts servers on directories from an archive. `names` has the directory of each server, or "" for one that is
    /// not started. A single server keeps the ID that its directory has.
    pub(crate) fn from_archive(archive: &str, names: &[&str], options: &[&str]) -> Cluster {
        let mut cluster = Cluster::unpacked(archive, names, options);
        (0..names.len()).filter(|it| !names[*it].is_empty()).for_each(|position| cluster.restart(position));
        cluster
    }

    /// Like [`from_archive`](Self::from_archive), but starts no server.
    pub(crate) fn unpacked(archive: &str, names: &[&str], options: &[&str]) -> Cluster {
        // These logs are old enough to be rewritten at once. A late member would then get a snapshot, and not their entries.
        let mut cluster = Cluster::launch(0, &[options, &["--keep-history", "36500d"]].concat(), None);
        cluster.set_shell_prelude(&emulation().unwrap_or_default());
        let addresses = free_addresses(names.len());
        if names.len() > 1 {
            cluster.set_peers(&addresses);
        }
        for (address, name) in addresses.into_iter().zip(names) {
            let position = cluster.add(address);
            if name.is_empty() {
                continue;
            }
            let directory = cluster.data_dir(position);
            fs::create_dir(&directory).expect("a directory");
            let mut tar = child::command("tar");
            tar.args(["-xJof", &format!("{RELEASES}/{archive}"), "--strip-components=1", "-C"]);
            run_with_status(tar.arg(directory).arg(name), 0);
        }
        cluster
    }

    /// The three stopped members that 0.11.0 has left at a log version: 1, 4, 5, 6 or 7. The first has an uncommitted
    /// tail, the second has all committed entries, and the third needs a snapshot.
    pub(crate) fn stopped_at_version(version: u32, options: &[&str]) -> Cluster {
        Cluster::unpacked(&format!("0.11.0/version-{version}.tar.xz"), &["1", "2", "3"], options)
    }

    /// The format in the header of a server's directory.
    pub(crate) fn disk_format(&self, position: usize) -> u32 {
        let header = fs::read(self.data_dir(position).join("header")).expect("a header");
        let header = String::from_utf8_lossy(&header);
        let title = header.lines().next().and_then(|it| it.rsplit(' ').next());
        title.and_then(|it| it.parse().ok()).expect("a format")
    }

    /// Returns a connection for reads to each server, once all of them have applied a new write.
    fn readers(&self) -> Vec<Client> {
        self.submit_with_retries(&["SET", "new", "1"]);
        let reader = |position| {
            self.await_value(position, "new", "1");
            let mut client = self.client(position);
            client.submit(&["READONLY"]);
            client
        };
        self.running().map(reader).collect()
    }
}

/// Sends a request in which each character stands for one byte, and returns the reply in the same form.
fn ask(client: &mut Client, words: &[&str]) -> Json {
    let mut request = format!("*{}\r\n", words.len());
    for word in words {
        request += &format!("${}\r\n{word}\r\n", word.chars().count());
    }
    let bytes: Vec<u8> = request.chars().map(|it| it as u8).collect();
    client.send(&bytes).expect("it is read");
    to_json(client.read().expect("a reply"))
}

fn to_json(value: Value) -> Json {
    match value {
        Value::Simple(text) => format!("+{text}").into(),
        Value::Error(text) => format!("-{text}").into(),
        Value::Integer(number) => number.into(),
        Value::Bulk(bytes) => latin1(&bytes).into(),
        Value::Null => Json::Null,
        Value::List(values) => values.into_iter().map(to_json).collect(),
    }
}

fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn list(value: &Json) -> &[Json] {
    value.as_array().expect("a list")
}

fn text(value: &Json) -> &str {
    value.as_str().expect("a string")
}

fn pairs(flat: &Json) -> Json {
    let pairs = list(flat).chunks(2);
    Json::Object(pairs.map(|it| (text(&it[0]).to_owned(), it[1].clone())).collect())
}

/// Reads a key in the form of `expected.json.xz`.
fn read_key(client: &mut Client, key: &str) -> Json {
    let kind = ask(client, &["TYPE", key]);
    let value = match text(&kind) {
        "+string" => ask(client, &["GET", key]),
        "+list" => ask(client, &["LRANGE", key, "0", "-1"]),
        "+hash" => pairs(&ask(client, &["HGETALL", key])),
        "+set" => {
            let mut members = list(&ask(client, &["SMEMBERS", key])).to_vec();
            members.sort_by(|a, b| text(a).cmp(text(b)));
            members.into()
        }
        "+zset" => {
            let flat = ask(client, &["ZRANGE", key, "0", "-1", "WITHSCORES"]);
            // Scores are parsed as the expected ones are. Infinite ones remain strings.
            let score = |score: &Json| {
                let number = format!("{:?}", text(score).parse::<f64>().expect("a score"));
                number.parse().unwrap_or(Json::String(number))
            };
            list(&flat).chunks(2).map(|it| json!([it[0], score(&it[1])])).collect()
        }
        _ => read_stream(client, key),
    };
    json!([kind, value, ask(client, &["PTTL", key]).as_i64() >= Some(0)])
}

fn read_stream(client: &mut Client, key: &str) -> Json {
    let mut groups = Map::new();
    for group in list(&ask(client, &["XINFO", "GROUPS", key])).iter().map(pairs) {
        let name = text(&group["name"]);
        let pending = ask(client, &["XPENDING", key, name, "-", "+", "10000"]);
        let pending: Json = list(&pending).iter().map(|it| json!([it[0], it[1], it[3]])).collect();
        groups.insert(name.to_owned(), json!([group["last-delivered-id"], pending]));
    }
    let stream = pairs(&ask(client, &["XINFO", "STREAM", key]));
    json!([ask(client, &["XRANGE", key, "-", "+"]), stream["last-generated-id"], groups])
}

fn unpack(file: &str) -> Vec<u8> {
    let output = child::command("xz").args(["-dc", &format!("{RELEASES}/{file}")]).output().expect("xz");
    assert!(output.status.success(), "{file}");
    output.stdout
}

fn assert_keys_of_0_1_0_late(cluster: &Cluster, name: &str, databases: &[&str]) {
    assert_remembers_token(cluster);
    assert_keys(cluster, "0.1.0-late", name, databases);
}

fn assert_remembers_token(cluster: &Cluster) {
    let repeated = cluster.submit_with_retries(&["ONCE", "token-tail", "INCR", "once:tail"]);
    assert_eq!(repeated, Value::Integer(1));
}

fn expected_of(release: &str) -> Json {
    let expected = String::from_utf8(unpack(&format!("{release}/expected.json.xz"))).expect("a text");
    let expected = expected.replace(" -Infinity]", r#" "-inf"]"#).replace(" Infinity]", r#" "inf"]"#);
    expected.parse().expect("JSON")
}

/// Checks every server against the part `name` of a release's expected contents.
fn assert_keys(cluster: &Cluster, release: &str, name: &str, databases: &[&str]) {
    let expected = expected_of(release);
    let expected = expected[name].as_object().expect("keys");
    let has_fields_and_functions = ["0.5.0", "0.6.0"].contains(&release);
    for mut client in cluster.readers() {
        let mut found = Map::new();
        for database in databases {
            ask(&mut client, &["SELECT", database]);
            let keys = ask(&mut client, &["KEYS", "*"]);
            for key in list(&keys).iter().map(text).filter(|it| !["new", "first"].contains(it)) {
                let mut contents = read_key(&mut client, key);
                let fields = contents[1].as_object_mut().filter(|_| has_fields_and_functions);
                for (field, value) in fields.into_iter().flatten() {
                    let left = ask(&mut client, &["HPTTL", key, "FIELDS", "1", field]);
                    *value = json!([value, left[0].as_i64() >= Some(0)]);
                }
                found.insert(format!("{database}/{key}"), contents);
            }
        }
        if has_fields_and_functions {
            for library in list(&ask(&mut client, &["FUNCTION", "LIST", "WITHCODE"])).iter().map(pairs) {
                found.insert(format!("library {}", text(&library["library_name"])), library["library_code"].clone());
            }
        }
        found
            .keys()
            .chain(expected.keys())
            .for_each(|name| assert_eq!(found.get(name), expected.get(name), "{name:?}"));
    }
}

/// Checks the keys, the loaded script and the setting for notifications.
fn assert_contents(cluster: &Cluster, release: &str, name: &str) {
    assert_keys(cluster, release, name, &["0", "3"]);
    // The SHA-1 of `return 6 * 7`.
    let script = "e2aca4cb538e825ddd7f3ac0e9fc4807500e570f";
    assert_eq!(cluster.submit_with_retries(&["EVALSHA", script, "0"]), Value::Integer(42));
    assert_eq!(ask(&mut cluster.leader_client(), &["CONFIG", "GET", "notify-keyspace-events"])[1], "xE");
}

/// Checks the keys, the TTLs of fields and the functions.
fn assert_contents_of_0_4_0(cluster: &Cluster) {
    assert_keys(cluster, "0.4.0", "single", &["0", "3"]);
    for (tag, fields) in ["snapshot", "tail"].into_iter().flat_map(|tag| [3, 40, 700].map(|fields| (tag, fields))) {
        let request = ["HPEXPIRETIME", &format!("timed{fields}:{tag}"), "FIELDS", "2", "f0", "f1"];
        let times = to_json(cluster.submit_with_retries(&request));
        assert!(
            times[0].as_i64().is_some_and(|ms| (ms - 4_102_444_800_456).abs() < 60_000) && times[1] == -1,
            "{times}"
        );
        assert_eq!(cluster.submit_with_retries(&["FCALL", tag, "0"]), Value::Integer(42));
    }
}

fn restored(backup: &[u8]) -> Cluster {
    let cluster = Cluster::start(1, &[]);
    run_with_input(PROGRAM, &format!("import - --at {}", cluster.address(0)), backup, 0);
    cluster
}

fn assert_single_server_and_backup(release: &str) {
    let cluster = Cluster::from_archive(&format!("{release}/directories.tar.xz"), &["9"], &[]);
    assert_remembers_token(&cluster);
    assert_contents(&cluster, release, "single");
    assert_contents(&restored(&unpack(&format!("{release}/backup.resp.xz"))), release, "single");
}

fn assert_past_keys(release: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    let archive = format!("{RELEASES}/{release}/directories.tar.xz");
    run_with_status(child::command("tar").args(["-xJof", &archive, "-C"]).arg(directory.path()), 0);
    let options = format!("--data {}/9 --until {}", directory.path().display(), expected_of(release)["past index"]);
    assert_keys(&restored(&dump(PROGRAM, &options).0), release, "past", &["0", "3"]);
}

/// Replaces each Unix time in milliseconds with its hour, because a restart shifts the deadlines a little.
fn in_hours(reply: Json) -> Json {
    match (reply.as_i64(), reply) {
        (Some(ms @ 4_000_000_000_000..), _) => (ms / 3_600_000).into(),
        (_, Json::Array(replies)) => replies.into_iter().map(in_hours).collect(),
        (_, reply) => reply,
    }
}

fn assert_replies(client: &mut Client, exchanges: &Json) {
    for exchange in list(exchanges) {
        let words: Vec<&str> = list(&exchange[0]).iter().map(text).collect();
        let mut replies = [in_hours(ask(client, &words)), exchange[1].clone()];
        // Those releases wrote the same scores with 17 digits.
        for reply in replies.iter_mut().filter_map(Json::as_array_mut).filter(|_| words.contains(&"WITHSCORES")) {
            for score in reply.iter_mut().skip(1).step_by(2) {
                *score = text(score).parse::<f64>().expect("a score").to_string().into();
            }
        }
        assert_eq!(replies[0], replies[1], "{words:?}");
    }
}

/// Starts the members in both orders that decide the fate of the tail, and compares their replies with those of 0.11.0.
fn assert_answers_as_0_11_0(version: u32) {
    let expected: Json = serde_json::from_slice(&unpack(&format!("0.11.0/version-{version}.json.xz"))).expect("JSON");
    for (outcome, leader, last) in [("with the tail", 0, 1), ("without the tail", 1, 0)] {
        let mut cluster = Cluster::stopped_at_version(version, &[]);
        [leader, 2].into_iter().for_each(|position| cluster.restart(position));
        cluster.submit_with_retries(&["SET", "new", "1"]);
        cluster.restart(last);
        (0..3).for_each(|position| cluster.await_latest_format(position));
        cluster.readers().iter_mut().for_each(|client| assert_replies(client, &expected[outcome]["reads"]));
        cluster.run_member("verify");

        // Now the logs have entries of both versions.
        (0..3).for_each(|position| cluster.kill(position));
        (0..3).for_each(|position| cluster.restart(position));
        cluster.submit_with_retries(&["SET", "new", "2"]);
        (0..3).for_each(|position| cluster.await_value(position, "new", "2"));
        cluster.readers().iter_mut().for_each(|client| assert_replies(client, &expected[outcome]["reads"]));
        for exchange in list(&expected[outcome]["writes"]) {
            let words: Vec<&str> = list(&exchange[0]).iter().map(text).collect();
            assert_eq!(to_json(cluster.submit_with_retries(&words)), exchange[1], "{words:?}");
        }
    }
}

#[test]
fn a_cluster_at_log_version_1_answers_as_in_0_11_0() {
    assert_answers_as_0_11_0(1);
}

#[test]
fn a_cluster_at_log_version_4_answers_as_in_0_11_0() {
    assert_answers_as_0_11_0(4);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_at_log_version_5_answers_as_in_0_11_0() {
    assert_answers_as_0_11_0(5);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_at_log_version_6_answers_as_in_0_11_0() {
    assert_answers_as_0_11_0(6);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_at_log_version_7_answers_as_in_0_11_0() {
    assert_answers_as_0_11_0(7);
}

#[test]
fn what_0_11_0_has_refused_has_no_effect_when_it_is_replayed() {
    let expected: Json = serde_json::from_slice(&unpack("0.11.0/refused.json.xz")).expect("JSON");
    for version in ["4", "8"] {
        let mut cluster = Cluster::from_archive("0.11.0/refused.tar.xz", &[version], &[]);
        cluster.submit_with_retries(&["DBSIZE"]);
        assert_replies(&mut cluster.client(0), &expected[version]["reads"]);

        // The log now has entries of two versions.
        cluster.kill(0);
        cluster.restart(0);
        cluster.submit_with_retries(&["DBSIZE"]);
        assert_replies(&mut cluster.client(0), &expected[version]["reads"]);
        assert_replies(&mut cluster.client(0), &expected[version]["writes"]);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_of_0_6_0_keeps_its_contents() {
    let cluster = Cluster::from_archive("0.6.0/directories.tar.xz", &["1", "2", "", "4"], &[]);
    assert_remembers_token(&cluster);
    assert_contents(&cluster, "0.6.0", "cluster");
}

#[test]
fn a_single_server_of_0_6_0_keeps_its_contents_and_its_backup_is_restored() {
    assert_single_server_and_backup("0.6.0");
}

#[test]
fn the_history_of_0_6_0_gives_the_past_keys() {
    assert_past_keys("0.6.0");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_of_0_5_0_keeps_its_contents() {
    let cluster = Cluster::from_archive("0.5.0/directories.tar.xz", &["1", "2", "", "4"], &[]);
    assert_remembers_token(&cluster);
    assert_contents(&cluster, "0.5.0", "cluster");
    cluster.await_latest_format(0);
    assert_eq!(cluster.disk_format(0), 11);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_single_server_of_0_5_0_keeps_its_contents_and_its_backup_is_restored() {
    assert_single_server_and_backup("0.5.0");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_history_of_0_5_0_gives_the_past_keys() {
    assert_past_keys("0.5.0");
}

#[test]
fn a_single_server_of_0_4_0_keeps_its_contents_also_through_a_backup() {
    let cluster = Cluster::from_archive("0.4.0/directories.tar.xz", &["single"], &[]);
    assert_remembers_token(&cluster);
    assert_contents_of_0_4_0(&cluster);
    assert_contents_of_0_4_0(&restored(&cluster.dump(0)));
}

#[test]
fn a_single_server_of_0_4_0_grows_with_its_contents() {
    let mut cluster = Cluster::from_archive("0.4.0/directories.tar.xz", &["single"], &[]);
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    cluster.grow(&[]);
    assert_contents_of_0_4_0(&cluster);
    assert_eq!([0, 1].map(|position| cluster.disk_format(position)), [11; 2]);
    // Now the logs have entries of both versions.
    (0..2).for_each(|position| cluster.kill(position));
    (0..2).for_each(|position| cluster.restart(position));
    assert_contents_of_0_4_0(&cluster);
    cluster.run_member("verify");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_of_0_2_0_keeps_its_contents() {
    let cluster = Cluster::from_archive("0.2.0/directories.tar.xz", &["1", "2", "", "4"], &[]);
    assert_remembers_token(&cluster);
    assert_contents(&cluster, "0.2.0", "cluster");
}

#[test]
fn a_single_server_of_0_2_0_keeps_its_contents_also_through_a_backup() {
    let cluster = Cluster::from_archive("0.2.0/directories.tar.xz", &["9"], &[]);
    assert_remembers_token(&cluster);
    assert_contents(&cluster, "0.2.0", "single");
    assert_contents(&restored(&cluster.dump(0)), "0.2.0", "single");
}

#[test]
fn a_backup_of_0_2_0_is_whole_and_is_restored() {
    let backup = unpack("0.2.0/backup.resp.xz");
    let said = run_with_input(PROGRAM, "--check-backup -", &backup, 0);
    assert_eq!(said, "the standard input: the backup is whole, with 64 keys\n");
    assert_keys(&restored(&backup), "0.2.0", "single", &["0", "3"]);
}

#[test]
fn a_cluster_of_0_1_0_late_keeps_its_keys() {
    let cluster = Cluster::from_archive("0.1.0-late/directories.tar.xz", &["1", "2", "", "4"], &[]);
    assert_keys_of_0_1_0_late(&cluster, "cluster", &["0"]);
}

#[test]
fn a_single_server_of_0_1_0_late_keeps_its_keys() {
    let mut cluster = Cluster::from_archive("0.1.0-late/directories.tar.xz", &["9"], &[]);
    assert_keys_of_0_1_0_late(&cluster, "single", &["0", "3"]);
    // This time the log has entries of both versions.
    cluster.kill(0);
    cluster.restart(0);
    assert_keys_of_0_1_0_late(&cluster, "single", &["0", "3"]);
}

/// The keys that 0.1.0-early has stored for a tag, with their values and the Unix times in milliseconds at which they end.
fn keys_of_0_1_0_early(tag: &str) -> Vec<(String, Json, Option<i64>)> {
    let utf8 = |text: &str| latin1(text.as_bytes());
    let every = latin1(&Vec::from_iter(0..=u8::MAX));
    let elements = ["a", "\0\r\n$3", "", "ü"].map(utf8).into_iter();
    let elements: Json = elements.chain((0..20).map(|it| it.to_string())).collect();
    let keys = [
        ("text", json!(utf8(&format!("välue {tag}+more"))), None),
        ("bin\0\r\n\u{ff}", json!(every), None),
        ("empty", json!(""), None),
        ("number", json!("42"), None),
        ("list", elements, None),
        ("list\u{fe}", json!([every]), None),
        ("far", json!("ends in 2100"), Some(4_102_444_800_123)),
        ("farlist", json!(["x", "y"]), Some(4_102_444_800_456)),
        ("once", json!("1"), None),
        ("oncelist", json!(["only once"]), None),
        ("m1", json!("1"), None),
        ("m2", json!("2"), None),
        ("cas", json!("new"), None),
    ];
    keys.map(|(key, value, end)| (format!("{key}:{tag}"), value, end)).into()
}

fn assert_keys_of_0_1_0_early(cluster: &Cluster, tags: &[&str], more: Option<(&str, &str)>) {
    for tag in tags {
        let [token, push_token, number, list] =
            ["token-", "token-push-", "once:", "oncelist:"].map(|it| format!("{it}{tag}"));
        for request in [&["ONCE", &token, "INCR", &number][..], &["ONCE", &push_token, "RPUSH", &list, "only once"]] {
            assert_eq!(cluster.submit_with_retries(request), Value::Integer(1));
        }
    }
    let mut expected: Vec<_> = tags.iter().flat_map(|tag| keys_of_0_1_0_early(tag)).collect();
    let others = more.into_iter().chain([("new", "1")]);
    expected.extend(others.map(|(key, value)| (key.to_owned(), json!(value), None)));
    for mut client in cluster.readers() {
        for (key, value, end_ms) in &expected {
            let found = read_key(&mut client, key);
            assert_eq!((&found[1], &found[2]), (value, &json!(end_ms.is_some())), "{key:?}");
            if let Some(end_ms) = end_ms {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time");
                let left_ms = ask(&mut client, &["PTTL", key]).as_i64().expect("a number");
                assert!((now.as_millis() as i64 + left_ms - end_ms).abs() < 60_000, "{key:?}");
            }
        }
        assert_eq!(ask(&mut client, &["DBSIZE"]), expected.len());
    }
}

#[test]
fn a_cluster_of_0_1_0_early_keeps_its_keys() {
    let cluster = Cluster::from_archive("0.1.0-early/directories.tar.xz", &["1", "2", "3"], &[]);
    assert_keys_of_0_1_0_early(&cluster, &["before", "after", "last"], Some(("filler", "gone")));
}

#[test]
fn a_single_server_of_0_1_0_early_keeps_its_keys() {
    let cluster = Cluster::from_archive("0.1.0-early/directories.tar.xz", &["single"], &[]);
    assert_keys_of_0_1_0_early(&cluster, &["alone", "again"], None);
}

#[test]
fn a_snapshot_of_0_1_0_early_with_large_values_is_read() {
    let cluster = Cluster::from_archive("0.1.0-early/large-item.tar.xz", &["d"], &[]);
    for (request, expected) in [
        (&["STRLEN", "page"][..], 1_100_000),
        (&["LLEN", "jobs"], 100_000),
        (&["STRLEN", "small"], 4),
        (&["DBSIZE"], 23),
    ] {
        assert_eq!(cluster.submit_with_retries(request), Value::Integer(expected));
    }
}
