//! Redis clients that the test drives directly from Rust: the redis-rs library, and redis-cli (one process per
//! request).

use std::net::SocketAddr;
use std::thread;

use redis::cluster::{ClusterClient, ClusterConnection};
use redis::{Commands, RedisResult};

use super::log::{Log, Request};
use super::{KEYS, WORKERS};
use crate::child;

/// A common interface to the Redis clients under test.
pub(crate) trait Store {
    fn set(&mut self, key: &str, value: &str);
    fn get(&mut self, key: &str) -> Option<String>;
}

/// Runs the test workload: several threads, each with its own client, set and get keys until the test ends.
pub(crate) fn work<S: Store>(log: &Log, open: impl Fn() -> S + Sync) {
    thread::scope(|scope| {
        for worker in 0..WORKERS {
            let open = &open;
            scope.spawn(move || run_worker(worker, log, open()));
        }
    });
}

fn run_worker(worker: usize, log: &Log, mut store: impl Store) {
    let mut number = 0;
    let mut submit = |key: String, value: Option<String>| {
        let request = Request { worker, number, key: &key, value: value.as_deref() };
        log.invoke(request);
        let found = match &value {
            Some(value) => {
                store.set(&key, value);
                None
            }
            None => store.get(&key),
        };
        log.answer(request, found);
        number += 1;
    };
    for turn in 0.. {
        if log.is_over() {
            break;
        }
        submit(format!("{worker}.{}", turn % KEYS), Some(format!("{worker}.{turn}")));
        submit(format!("{}.{}", turn % WORKERS, turn % KEYS), None);
    }
    for key in 0..WORKERS * KEYS {
        submit(format!("{}.{}", key % WORKERS, key / WORKERS), None);
    }
}

/// A client that uses redis-rs. It reconnects after every error, as a connection pool would. Otherwise the library's
/// blocking cluster client would keep using a failed master.
pub(crate) struct RedisRs {
    client: ClusterClient,
    connection: ClusterConnection,
}

impl RedisRs {
    pub(crate) fn new(servers: &[SocketAddr]) -> RedisRs {
        let servers = servers.iter().map(|address| format!("redis://{address}"));
        let client = ClusterClient::new(servers).expect("addresses");
        let connection = client.get_connection().expect("they serve");
        RedisRs { client, connection }
    }

    fn submit<T>(&mut self, ask: impl Fn(&mut ClusterConnection) -> RedisResult<T>) -> T {
        loop {
            match ask(&mut self.connection) {
                Ok(answer) => return answer,
                Err(error) => assert!(error.is_connection_dropped(), "{error}"),
            }
            if let Ok(connection) = self.client.get_connection() {
                self.connection = connection;
            }
        }
    }
}

impl Store for RedisRs {
    fn set(&mut self, key: &str, value: &str) {
        self.submit(|connection| connection.set::<_, _, ()>(key, value));
    }

    fn get(&mut self, key: &str) -> Option<String> {
        self.submit(|connection| connection.get(key))
    }
}

/// A client that runs `redis-cli -c`. That program follows redirects, but takes only one server address. So if a server
/// is down, this client tries the next address.
pub(crate) struct RedisCli {
    servers: Vec<SocketAddr>,
}

impl RedisCli {
    pub(crate) fn new(servers: &[SocketAddr]) -> RedisCli {
        RedisCli { servers: servers.to_vec() }
    }

    fn submit(&mut self, words: &[&str]) -> String {
        loop {
            let port = self.servers[0].port().to_string();
            let mut command = child::command("redis-cli");
            let output = command.args(["-e", "-c", "-p", &port]).args(words).output();
            let output = output.expect("it runs");
            if output.status.success() {
                let text = String::from_utf8(output.stdout).expect("a text");
                return text.trim_end().to_owned();
            }
            self.servers.rotate_left(1);
        }
    }
}

impl Store for RedisCli {
    fn set(&mut self, key: &str, value: &str) {
        assert_eq!(self.submit(&["SET", key, value]), "OK");
    }

    fn get(&mut self, key: &str) -> Option<String> {
        Some(self.submit(&["GET", key]))
    }
}
