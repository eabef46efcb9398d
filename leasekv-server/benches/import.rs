//! Measures `leasekv-server import` of keys of all types from a Redis into three members, and `redis-cli --pipe` of
//! the same keys into the same cluster. Needs `redis-server` and `redis-cli`.
//!
//! `cargo bench --bench import -- [KEYS [PROGRAM]]`. The default is 1,000,000 keys, and the program that cargo builds.
//!
//! With `--follow` before `KEYS`, it measures the pause of `import --follow` instead: the time from the signal to the
//! exit. The keys are then short strings, of which 1,000 change each second until the signal.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

#[path = "../tests/server/support/addresses.rs"]
mod addresses;

const ROUNDS: usize = 3;
const CHANGES_PER_SECOND: u32 = 1_000;
/// The time from `ready:` to the signal.
const FOLLOWING: Duration = Duration::from_secs(10);

/// A server, which ends when this is dropped.
struct Server(Child);

impl Server {
    fn start(command: &mut Command) -> Server {
        Server(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the server's program"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Writes the fewest requests that make the keys. With `has_all_types`, half are strings, and the other types have a
/// tenth each, with ten elements, or three entries in a stream. One key in seven expires.
fn write_requests(keys: usize, has_all_types: bool, path: &Path) {
    let mut file = BufWriter::new(File::create(path).expect("a file"));
    let mut request = |line: String| {
        write!(file, "*{}\r\n", line.split(' ').count()).expect("room");
        line.split(' ').for_each(|word| write!(file, "${}\r\n{word}\r\n", word.len()).expect("room"));
    };
    let ten = |element: fn(usize) -> String| (0..10).map(element).collect::<Vec<_>>().join(" ");
    let (members, pairs) = (ten(|it| format!("element-{it}")), ten(|it| format!("{it}.5 element-{it}")));
    for number in 0..keys {
        let key = format!("key:{number}");
        match has_all_types.then_some(number % 10) {
            Some(0) => request(format!("RPUSH {key} {members}")),
            Some(1) => request(format!("SADD {key} {members}")),
            Some(2) => request(format!("HSET {key} {pairs}")),
            Some(3) => request(format!("ZADD {key} {pairs}")),
            Some(4) => (1..=3).for_each(|id| request(format!("XADD {key} {id}-0 field value-{number}"))),
            _ => request(format!("SET {key} {number:0100}")),
        }
        if number % 7 == 0 {
            request(format!("EXPIRE {key} 100000"));
        }
    }
    file.flush().expect("room");
}

fn cli(address: SocketAddr) -> Command {
    let mut command = Command::new("redis-cli");
    command.args(["-p", &address.port().to_string()]);
    command
}

/// Waits until one of the servers has all these lines in its `INFO`, and returns its address.
fn await_info(addresses: &[SocketAddr], lines: &[&str]) -> SocketAddr {
    let found = addresses.iter().cycle().take(1_000).find(|address| {
        std::thread::sleep(Duration::from_millis(50));
        let info = cli(**address).arg("info").output().expect("redis-cli").stdout;
        lines.iter().all(|line| String::from_utf8_lossy(&info).contains(line))
    });
    *found.expect("a server gets ready")
}

fn pipe(requests: &Path, to: SocketAddr) -> Duration {
    let start = Instant::now();
    let output = cli(to).arg("--pipe").stdin(File::open(requests).expect("a file")).output().expect("redis-cli");
    assert!(output.status.success(), "{output:?}");
    start.elapsed()
}

fn peak_memory(child: &Child) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{}/status", child.id())).ok()?;
    Some(status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.trim().to_owned())
}

/// Returns the time until all keys are copied, the whole time, and the peak of the import's memory.
fn import(program: &str, from: SocketAddr, to: SocketAddr) -> (Duration, Duration, String) {
    let (start, mut command) = (Instant::now(), Command::new(program));
    command.args(["import", &format!("redis://{from}"), "--at", &to.to_string()]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the server's program");
    let (mut copied, mut peak, mut said) = (Duration::ZERO, String::new(), String::new());
    for line in BufReader::new(child.stderr.take().expect("a pipe")).lines().map_while(Result::ok) {
        if line.starts_with("copied") {
            copied = start.elapsed();
        }
        peak = peak_memory(&child).unwrap_or(peak);
        said = line;
    }
    assert!(child.wait().expect("a child").success(), "{said}");
    (copied, start.elapsed(), peak)
}

/// Changes random keys at a steady rate, until `is_over`. Returns the rate that it has reached.
fn change_keys(keys: usize, at: SocketAddr, mut is_over: impl FnMut() -> bool) -> f64 {
    let mut redis = BufReader::new(TcpStream::connect(at).expect("Redis listens"));
    let (start, mut count) = (Instant::now(), 0);
    while !is_over() {
        let request = format!("SET key:{} {:0100}\r\n", rand::random_range(0..keys), rand::random::<u64>());
        redis.get_mut().write_all(request.as_bytes()).and_then(|()| redis.skip_until(b'\n')).expect("a reply");
        count += 1;
        std::thread::sleep((Duration::from_secs(1) * count / CHANGES_PER_SECOND).saturating_sub(start.elapsed()));
    }
    f64::from(count) / start.elapsed().as_secs_f64()
}

/// Imports while keys change, stops the changes, and tells the import to finish. Returns the figures as a line.
fn follow(program: &str, keys: usize, from: SocketAddr, to: SocketAddr) -> String {
    let (start, mut command) = (Instant::now(), Command::new(program));
    command.args(["import", &format!("redis://{from}"), "--follow", "--at", &to.to_string()]).stdin(Stdio::null());
    let mut import =
        Server(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the server's program"));
    let (stderr, (sender, lines)) = (BufReader::new(import.0.stderr.take().expect("a pipe")), mpsc::channel());
    std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    let (mut ready, mut said) = (None, String::new());
    let rate = change_keys(keys, from, || {
        match lines.try_recv() {
            Ok(line) if line.starts_with("ready:") => (ready, said) = (Some(start.elapsed()), line),
            Ok(line) => said = line,
            Err(error) => assert_eq!(error, TryRecvError::Empty, "{said}"),
        }
        ready.is_some_and(|ready| start.elapsed() >= ready + FOLLOWING)
    });
    let (peak, signalled) = (peak_memory(&import.0).unwrap_or_default(), Instant::now());
    kill_process(Pid::from_child(&import.0), Signal::USR1).expect("a process");
    let last = lines.iter().inspect(|line| assert!(!line.starts_with("not finished:"), "{line}")).last();
    assert!(import.0.wait().expect("a child").success(), "{last:?}");
    let (pause, ready) = (signalled.elapsed(), ready.unwrap_or_default());
    format!(
        "pause {pause:.2?}; ready after {ready:.1?}; {rate:.0} changes a second; peak memory {peak}; last said {said:?}"
    )
}

/// Calls `measure` with the leader of a new cluster of three.
fn with_cluster<T>(program: &str, measure: impl FnOnce(SocketAddr) -> T) -> T {
    let (directory, addresses) = (tempfile::tempdir().expect("a directory"), addresses::free_addresses(3));
    let members = format!("{},{},{}", addresses[0], addresses[1], addresses[2]);
    let _members = [1, 2, 3].map(|id| {
        let (listen, id) = (addresses[id - 1].to_string(), id.to_string());
        let mut command = Command::new(program);
        Server::start(command.args(["--listen", &listen, "--members", &members, "--data", &id]).current_dir(&directory))
    });
    measure(await_info(&addresses, &["raft_role:leader", "\nready:1"]))
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| !argument.starts_with("--"));
    let keys = arguments.next().map_or(1_000_000, |keys| keys.parse().expect("a number of keys"));
    let program = arguments.next().unwrap_or(env!("CARGO_BIN_EXE_leasekv-server").to_owned());
    let (directory, from) = (tempfile::tempdir().expect("a directory"), addresses::free_addresses(1)[0]);
    let requests = directory.path().join("requests");
    let is_following = std::env::args().any(|argument| argument == "--follow");
    write_requests(keys, !is_following, &requests);
    let options = ["--port", &from.port().to_string(), "--bind", "127.0.0.1", "--save", ""];
    let _redis = Server::start(Command::new("redis-server").args(options).current_dir(&directory));
    pipe(&requests, await_info(&[from], &["loading:0"]));
    for _ in 0..ROUNDS {
        if is_following {
            println!("{}", with_cluster(&program, |leader| follow(&program, keys, from, leader)));
            continue;
        }
        let piped = with_cluster(&program, |leader| pipe(&requests, leader));
        let (copied, whole, peak) = with_cluster(&program, |leader| import(&program, from, leader));
        let ratio = copied.div_duration_f64(piped);
        println!(
            "--pipe {piped:.1?}, import {copied:.1?}, ratio {ratio:.2}; with the comparison {whole:.1?}; peak memory {peak}"
        );
    }
}
