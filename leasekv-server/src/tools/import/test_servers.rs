//! For tests: a server that replies as it is told, and a short notation for replies and options.

use std::cell::RefCell;
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::connection::{Value, now_ms};
use super::origin::Origin;
use super::target::Destination;
use crate::server::config::settings::Settings;
use crate::server::outbound::resp::{Client, Limits};

/// An empty server. Any other request gets `OK`.
const EMPTY: &str = "INFO => ; TIME => 0; DBSIZE => :0; SCAN => [0 []]; TYPE => none; PTTL => :-1; \
    PEXPIRETIME => :-1; MEMORY USAGE => :100; FUNCTION LIST => []";
/// The end of each reply to `INFO`. Of two lines with the same name, the first counts.
const USUAL_INFO: &str = "leasekv_version:1 log_version:9 role:master run_id:a maxmemory:0 used_memory:0 evicted_keys:0 \
    rdb_changes_since_last_save:0";

thread_local!(static PRINTED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) });

/// Replaces the real stderr in tests.
pub(super) fn stderr() -> impl Write {
    struct Printed;
    impl Write for Printed {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            PRINTED.with_borrow_mut(|it| it.write(bytes))
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    Printed
}

/// What this thread has printed since the last call.
pub(super) fn printed() -> String {
    String::from_utf8(PRINTED.take()).expect("it is text")
}

/// Checks that `text` has each of the parts that ` & ` separates, and none that begins with `!`.
#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &str) {
    for part in parts.split(" & ") {
        let holds = part.strip_prefix('!').map_or(text.contains(part), |part| !text.contains(part));
        assert!(holds, "expected {part:?} of {parts:?} in:\n{text}");
    }
}

/// Reads a reply such as `-ERR no`, or `[word :7 nil []]`.
pub(super) fn value(text: &str) -> Value {
    if let Some(error) = text.strip_prefix('-') {
        return Value::Error(error.to_owned());
    }
    let mut lists = vec![Vec::new()];
    for word in text.replace('[', " [ ").replace(']', " ] ").split_whitespace() {
        let item = match (word, word.strip_prefix(':')) {
            ("[", _) => {
                lists.push(Vec::new());
                continue;
            }
            ("]", _) => Value::List(lists.pop().expect("a list is open")),
            ("nil", _) => Value::Null,
            ("''", _) => Value::Text(Vec::new()),
            (_, Some(digits)) => Value::Integer(digits.parse().expect("a number")),
            _ => Value::Text(word.replace('+', " ").into()),
        };
        lists.last_mut().expect("a list is open").push(item);
    }
    lists.remove(0).remove(0)
}

pub(super) fn info(lines: &str) -> Value {
    Value::Text(format!("# Keyspace\r\n{}\r\n# Commandstats\r\n", lines.replace(' ', "\r\n")).into())
}

/// Reads options such as `database=1 follow`.
pub(super) fn try_options(text: &str) -> Result<super::Options, clap::Error> {
    use clap::{Args, FromArgMatches};
    let command = super::Options::augment_args(clap::Command::new("import").no_binary_name(true));
    super::Options::from_arg_matches(
        &command.try_get_matches_from(text.split_whitespace().map(|it| format!("--{it}")))?,
    )
}

pub(super) fn options(text: &str) -> super::Options {
    try_options(text).expect(text)
}

pub(crate) struct Scripted {
    pub address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    /// The beginnings of requests, each with its replies. The last reply is repeated.
    rules: Vec<(String, Vec<String>)>,
    /// The requests that have run, such as `0: GET k`.
    pub requests: Vec<String>,
    /// Those in transactions that change a key other than the marker.
    pub writes: Vec<String>,
    /// The only value that is really stored.
    pub marker: Vec<Value>,
    is_closed: bool,
}

impl Scripted {
    pub(crate) fn new(rules: &str) -> Scripted {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let server =
            Scripted { address: listener.local_addr().expect("it is bound").to_string(), state: Arc::default() };
        server.set(&format!("{rules}; {EMPTY}"));
        let state = Arc::clone(&server.state);
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten().take_while(|_| state.lock().is_ok_and(|it| !it.is_closed)) {
                let state = Arc::clone(&state);
                std::thread::spawn(move || serve(socket, &state));
            }
        });
        server
    }

    /// Adds rules such as `TYPE k => list then none; 3: DBSIZE => :1`, where 3 is a database. The first match applies.
    /// The reply `cut` closes the connection. A rule for `INFO` gives some lines of its reply. A rule for `TIME` gives
    /// the number of milliseconds by which the server's clock is ahead. Without a rule, `EXISTS` agrees with `TYPE`.
    pub(super) fn set(&self, rules: &str) {
        let rules = rules.split(';').filter_map(|rule| rule.split_once("=>")).map(|(start, replies)| {
            (start.trim().to_owned(), replies.split(" then ").map(|it| it.trim().to_owned()).collect())
        });
        self.state().rules.splice(..0, rules);
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }

    /// Takes the requests that contain `part`.
    pub(crate) fn take(&self, part: &str) -> Vec<String> {
        std::mem::take(&mut self.state().requests).into_iter().filter(|it| it.contains(part)).collect()
    }

    pub(super) fn origin(&self, given: &str) -> Origin {
        Origin::read(&format!("redis://{}", self.address), &options(given)).expect("it is valid").expect("it is a URL")
    }

    pub(super) fn destination(&self) -> Destination {
        Destination {
            at: vec![self.address.clone()],
            settings: Settings::with("", None),
            timeout: Duration::from_secs(60),
        }
    }
}

impl Drop for Scripted {
    fn drop(&mut self) {
        let _ = self.state.lock().map(|mut state| state.is_closed = true);
        // Wake the thread that listens.
        let _ = TcpStream::connect(&self.address);
    }
}

impl State {
    /// The replies of the first rule that matches a request.
    fn replies(&mut self, line: &str, database: i64) -> Option<&mut Vec<String>> {
        let placed = format!("{database}: {line}");
        let rule = self.rules.iter_mut().find(|(start, _)| line.starts_with(start) || placed.starts_with(start));
        rule.map(|(_, replies)| replies)
    }

    /// `None` closes the connection.
    fn run(&mut self, request: &Value, database: &mut i64, is_queued: bool) -> Option<Value> {
        let words = Vec::from_iter(request.items().iter().map(|it| String::from_utf8_lossy(it.bytes())));
        let (line, last, marker) = (words.join(" "), request.items().last()?, &mut self.marker);
        let placed = format!("{database}: {line}");
        self.requests.push(placed.clone());
        if words.get(1).is_some_and(|key| key == "leasekv:import") {
            match &*words[0] {
                "RPUSH" => marker.push(last.clone()),
                "LPUSH" => marker.insert(0, last.clone()),
                "RPOP" => _ = marker.pop(),
                "DEL" => marker.clear(),
                "LINDEX" if words[2] == "0" => return Some(marker.first().cloned().unwrap_or(Value::Null)),
                "LINDEX" => return Some(marker.last().cloned().unwrap_or(Value::Null)),
                "LRANGE" => return Some(Value::List(marker.iter().skip(words[2].parse().ok()?).cloned().collect())),
                _ => {}
            }
        } else if is_queued && !["SELECT", "EVAL"].contains(&&*words[0]) {
            self.writes.push(placed.clone());
        }
        let reply = match self.replies(&line, *database) {
            Some(replies) if replies.len() > 1 => replies.remove(0),
            Some(replies) => replies[0].clone(),
            None if words[0] == "EXISTS" => {
                let found = words[1..].iter().filter(|key| {
                    self.replies(&format!("TYPE {key}"), *database).is_some_and(|kinds| kinds[0] != "none")
                });
                format!(":{}", found.count())
            }
            None => "OK".to_owned(),
        };
        Some(match &*words[0] {
            _ if reply == "cut" => return None,
            _ if reply.starts_with('-') => value(&reply),
            "INFO" => info(&format!("{reply} {USUAL_INFO}")),
            "TIME" => {
                let ms = now_ms() + reply.parse::<i64>().ok()?;
                value(&format!("[{} {}]", ms / 1_000, ms % 1_000 * 1_000))
            }
            "SELECT" => {
                *database = last.integer()?;
                value(&reply)
            }
            _ => value(&reply),
        })
    }
}

fn serve(mut socket: TcpStream, state: &Mutex<State>) -> Option<()> {
    socket.set_nodelay(true).ok()?;
    let (mut client, limits) = (Client::new(socket.try_clone().ok()?), Limits { depth: 1, ..Limits::text(32 << 20) });
    let (mut database, mut queued) = (0, None::<Vec<Value>>);
    loop {
        let request = client.reply(&limits).ok()?;
        let mut state = state.lock().ok()?;
        let reply = match (request.items().first()?.bytes(), &mut queued) {
            (b"MULTI", _) => {
                queued = Some(Vec::new());
                state.run(&request, &mut database, false)?
            }
            (b"EXEC", _) => {
                let replies =
                    queued.take()?.iter().map(|it| state.run(it, &mut database, true)).collect::<Option<_>>()?;
                state.run(&request, &mut database, false).and(Some(Value::List(replies)))?
            }
            (_, Some(queued)) => {
                queued.push(request.clone());
                value("QUEUED")
            }
            _ => state.run(&request, &mut database, false)?,
        };
        drop(state);
        socket.write_all(&encode(&reply)).ok()?;
    }
}

fn encode(reply: &Value) -> Vec<u8> {
    match reply {
        Value::Integer(number) => format!(":{number}\r\n").into(),
        Value::Error(error) => format!("-{error}\r\n").into(),
        Value::Text(text) => [format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat(),
        Value::List(items) => format!("*{}\r\n", items.len()).bytes().chain(items.iter().flat_map(encode)).collect(),
        _ => b"$-1\r\n".into(),
    }
}
