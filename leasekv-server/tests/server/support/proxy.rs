//! A TCP proxy in front of a member, which can be slow, change bytes, and stall or reset connections.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    connections: Mutex<Vec<Arc<Connection>>>,
    /// The limit for each connection; 0 for none.
    bytes_per_second: AtomicUsize,
    /// The number of bytes that were passed to the member.
    passed: AtomicUsize,
    change: OnceLock<fn(&str) -> Option<String>>,
    to_damage: Mutex<Option<&'static str>>,
    stalls_new: AtomicBool,
    has_ended: AtomicBool,
}

#[derive(Debug)]
struct Connection {
    ends: [TcpStream; 2],
    /// A stalled connection never passes anything again, not even its end.
    is_stalled: AtomicBool,
    is_closed: AtomicBool,
}

impl Connection {
    fn close(&self) {
        self.is_closed.store(true, SeqCst);
        for end in &self.ends {
            // The other side may have closed it already.
            let _ = end.shutdown(Shutdown::Both);
        }
    }

    /// Copies what arrives at one end to the other.
    fn pass(&self, from: usize, state: &State) {
        let mut buffer = vec![0; 32 << 10];
        let mut free_at = Instant::now();
        loop {
            let count = (&self.ends[from]).read(&mut buffer).unwrap_or(0);
            if self.is_stalled.load(SeqCst) {
                return;
            }
            if from == 0 {
                state.to_damage.lock().expect("no panic").take_if(|text| {
                    let found = memchr::memmem::find(&buffer[..count], text.as_bytes());
                    found.inspect(|at| buffer[at + text.len() - 1] ^= 8).is_some()
                });
            }
            let changed =
                state.change.get().filter(|_| from == 1).and_then(|it| it(str::from_utf8(&buffer[..count]).ok()?));
            let bytes = changed.as_ref().map_or(&buffer[..count], String::as_bytes);
            if count == 0 || (&self.ends[1 - from]).write_all(bytes).is_err() {
                return self.close();
            }
            if from == 0 {
                state.passed.fetch_add(count, SeqCst);
            }
            if let rate @ 1.. = state.bytes_per_second.load(SeqCst) {
                let now = Instant::now();
                free_at =
                    free_at.max(now - Duration::from_millis(20)) + Duration::from_secs_f64(count as f64 / rate as f64);
                thread::sleep(free_at.saturating_duration_since(now));
            }
        }
    }
}

impl Proxy {
    pub(crate) fn start(target: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let proxy = Proxy { address: listener.local_addr().expect("an address"), state: Arc::default() };
        let state = Arc::clone(&proxy.state);
        thread::spawn(move || {
            let accepted = listener.incoming().flatten();
            for near in accepted.take_while(|_| !state.has_ended.load(SeqCst)) {
                let Ok(far) = TcpStream::connect(target) else {
                    continue;
                };
                let mut connections = state.connections.lock().expect("no panic");
                let connection = Arc::new(Connection {
                    ends: [near, far],
                    is_stalled: state.stalls_new.load(SeqCst).into(),
                    is_closed: false.into(),
                });
                for from in 0..2 {
                    // This fails if the connection has ended, which `pass` notices.
                    let _ = connection.ends[from].set_nodelay(true);
                    let (connection, state) = (Arc::clone(&connection), Arc::clone(&state));
                    thread::spawn(move || connection.pass(from, &state));
                }
                connections.push(connection);
            }
        });
        proxy
    }

    /// Lets `change` replace what one read from the member returns. A short reply arrives in one piece.
    pub(crate) fn change_replies(&self, change: fn(&str) -> Option<String>) {
        self.state.change.set(change).expect("it is the first");
    }

    /// Changes a bit in the last byte of `text`, the next time that it is sent to the member.
    pub(crate) fn damage(&self, text: &'static str) {
        *self.state.to_damage.lock().expect("no panic") = Some(text);
    }

    pub(crate) fn throttle(&self, bytes_per_second: usize) {
        self.state.bytes_per_second.store(bytes_per_second, SeqCst);
    }

    /// The number of bytes that were passed to the member so far.
    pub(crate) fn passed(&self) -> usize {
        self.state.passed.load(SeqCst)
    }

    fn working(&self) -> Vec<Arc<Connection>> {
        let mut all = self.state.connections.lock().expect("no panic").clone();
        all.retain(|it| !it.is_stalled.load(SeqCst) && !it.is_closed.load(SeqCst));
        all
    }

    /// The number of connections that are neither stalled nor closed.
    pub(crate) fn working_count(&self) -> usize {
        self.working().len()
    }

    /// Stalls the present connections for ever, and with `new_too` all that open until the next call.
    pub(crate) fn stall(&self, new_too: bool) {
        self.state.stalls_new.store(new_too, SeqCst);
        for connection in self.working() {
            connection.is_stalled.store(true, SeqCst);
        }
    }

    pub(crate) fn reset(&self) {
        self.working().iter().for_each(|it| it.close());
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.state.has_ended.store(true, SeqCst);
        // Wake the thread that accepts.
        let _ = TcpStream::connect(self.address);
        let connections = self.state.connections.lock().expect("no panic");
        connections.iter().for_each(|it| it.close());
    }
}
