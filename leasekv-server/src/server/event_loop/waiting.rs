//! A minimal event loop for a server whose data directory is empty, and that was started with `--members` or `--join`.
//!
//! Such a server has no *identity* (a member ID and a cluster ID) yet, so it cannot run a Raft member. It must first
//! bootstrap a cluster with the other servers, or join an existing one. The other servers may be waiting in the same
//! way, so this server has to respond to them while it waits.
//!
//! A thread [polls the other servers](enrolling) until this server has an identity. In the meantime, this loop reports
//! to the other servers that this server is empty, and answers HTTP health probes. Clients get an error with the reason
//! for the wait. With `--join`, the loop only answers the probes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use log::{Level, info, log, warn};
use mio::{Interest, Token};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;

use super::reloading::{Group, Reloader};
use super::standalone::Port;
use super::tokens::{FIRST_CONNECTION, HTTP, LISTENER};
use crate::redis::statistics::audit::Audit;
use crate::redis::{Limits, Parser};
use crate::server::config::fatal::Fatal;
use crate::server::config::settings::{Password, Settings};
use crate::server::outbound::asking;
use crate::server::outbound::enrolling::{self, Joiners};
use crate::server::process::node::FIRST_START_GRACE;
use crate::server::process::stream::{Output, Stream};
use crate::server::process::system::{self, Event, Events, Poll, TcpListener, bind, listen};
use crate::server::process::tls::Tls;
use crate::server::process::{frames, service};
use crate::server::session::commands::members::{COMMAND, State, TRY_AGAIN};
use crate::server::session::http;
use crate::server::storage::identity;
use leasekv::disk::real::RealFiles;

/// The time between two checks for signals and for the result of the polling thread.
const TICK: Duration = Duration::from_millis(20);
/// Beyond this number of connections, the oldest one is closed.
const MAX_CONNECTIONS: usize = 256;
/// A connection is closed once it has sent more than this.
const MAX_INPUT_BYTES: usize = 16 << 10;

/// Records the signals that arrive during startup, before the main event loop can handle them.
#[derive(Debug, Default)]
pub(super) struct EarlySignals {
    stop: Arc<AtomicBool>,
    reload: Arc<AtomicBool>,
}

impl EarlySignals {
    pub(super) fn catch() -> io::Result<EarlySignals> {
        let signals = EarlySignals::default();
        for (signal, flag) in [(SIGINT, &signals.stop), (SIGTERM, &signals.stop), (SIGHUP, &signals.reload)] {
            flag::register(signal, Arc::clone(flag))?;
        }
        Ok(signals)
    }

    pub(super) fn wants_stop(&self) -> bool {
        self.stop.load(Ordering::SeqCst)
    }

    pub(super) fn wants_reload(&self) -> bool {
        self.reload.load(Ordering::SeqCst)
    }
}

/// Reads the TLS files, if there are any. Returns `None` if there are none, or if a stop is requested first. The read
/// runs on a thread because it can block forever, for example on a named pipe without a writer.
pub(super) fn read_tls(settings: &Settings, signals: &EarlySignals) -> Result<Option<Tls>, Fatal> {
    let Some(files) = settings.tls.clone() else {
        return Ok(None);
    };
    let reader = std::thread::Builder::new().name("tls".to_owned()).spawn(move || Tls::read(&files));
    let reader = reader.map_err(Fatal::no_thread)?;
    while !reader.is_finished() {
        if signals.wants_stop() {
            return Ok(None);
        }
        std::thread::sleep(TICK);
    }
    reader.join().expect("reading does not panic").map(Some).map_err(Fatal::transient)
}

/// With `--members` and an empty directory, waits until the server has bootstrapped or joined a cluster, and then
/// initializes the directory. Returns early if a stop is requested. If the passwords were reloaded meanwhile,
/// `settings` gets the new ones.
///
/// # Errors
///
/// If an address, a file or the directory cannot be used.
pub(super) fn wait_for_identity(
    settings: &mut Settings,
    reloads_on_change: bool,
    signals: &EarlySignals,
) -> Result<(), Fatal> {
    if settings.members.is_empty() {
        return Ok(());
    }
    // Lock the directory first, so that no other process can initialize it while this one reports that it is empty.
    let files = RealFiles::lock(&settings.data)?;
    if identity::exists(settings) {
        return Ok(());
    }
    identity::check_empty(settings)?;
    let tls = read_tls(settings, signals)?;
    if signals.wants_stop() {
        return Ok(());
    }
    if let (Some(tls), Some(address)) = (&tls, &settings.advertise) {
        tls.check_joiner(address).map_err(Fatal::transient)?;
    }
    let reason = "this directory is empty, and this server asks the others in --members for their state";
    let mut wait_loop = WaitLoop::new(settings, tls, reason.to_owned())?;
    for (option, token, address) in [("listen", LISTENER, Some(settings.listen)), ("http", HTTP, settings.http)] {
        if let Some(address) = address {
            let listener = bind(address).and_then(|it| listen(it, &wait_loop.poll, token));
            wait_loop
                .listeners
                .push((token, listener.map_err(|error| Fatal::of_option(format!("--{option} {address}"), &error))?));
        }
    }
    // Reserve the address of `--listen-standalone` without listening, so that a conflict is reported before the wait.
    let _reserved = settings.listen_standalone.map(|mut address| Port::bind(&mut address)).transpose()?;
    // `refusal` is the reason why this server must not bootstrap a cluster, if there is one: the directory looks empty,
    // but still holds older data (see `WaitLoop::has_history`). The server may still join a cluster.
    let refusal = identity::refusal_to_found(&settings.data);
    wait_loop.has_history = refusal.is_some();
    if let Some(refusal) = &refusal {
        warn!("--data {}: {refusal}", settings.data.display());
    }
    wait_loop.reloaders.push(Reloader::new(Group::Passwords));
    if reloads_on_change {
        wait_loop.reloaders.iter_mut().for_each(|it| it.watch(settings));
    }
    let (joiners, password) = (wait_loop.joiners.clone(), Arc::clone(&wait_loop.password));
    let password = move || password.lock().expect("no holder panics").clone();
    let last_password = password.clone();
    // Sending fails only if the process is about to end.
    let owner = wait_loop.wait(signals, move |own, reasons| {
        enrolling::find_identity(own, refusal.as_deref(), &joiners, password, |reason| drop(reasons.send(reason)))
    })?;
    settings.password = last_password();
    owner.map_or(Ok(()), |owner| asking::create_directory(files, owner))
}

/// Joins the cluster that `--join` names, and answers health probes at `http` meanwhile. Returns early if a stop is
/// requested.
///
/// # Errors
///
/// As for [`asking::join`].
pub(super) fn wait_to_join(
    settings: &Settings,
    http: Option<&TcpListener>,
    signals: &EarlySignals,
) -> Result<(), Fatal> {
    // Check the directory now. If it is unusable, startup must fail before its success is reported to systemd.
    RealFiles::lock(&settings.data)?;
    let reason = format!("this server is new, and waits to join the cluster at {}", settings.join.join(", "));
    let mut wait_loop = WaitLoop::new(settings, None, reason)?;
    if let Some(http) = http {
        wait_loop.listeners.push((HTTP, system::duplicate_listener(http).map_err(Fatal::transient)?));
    }
    wait_loop.wait(signals, |own, _| asking::join(own))?.unwrap_or(Ok(())).map_err(Fatal::transient)
}

/// The state of the loop that runs until the server has an identity.
struct WaitLoop {
    settings: Settings,
    /// A copy of the password in `settings`, for the polling thread.
    password: Arc<Mutex<Option<Password>>>,
    reloaders: Vec<Reloader>,
    poll: Poll,
    listeners: Vec<(Token, TcpListener)>,
    tls: Option<Tls>,
    /// The connections, oldest first.
    connections: BTreeMap<Token, EarlyConnection>,
    next_token: usize,
    /// Why the server waits.
    reason: String,
    /// Whether the directory's *history* still holds data, although its other files were removed. The history is a
    /// subdirectory that keeps snapshots and log files for recovery. The server must then not report itself as empty,
    /// or the others could bootstrap a new cluster without that data.
    has_history: bool,
    /// The servers that have asked to join this server's cluster, which does not exist yet. They are recorded so that
    /// the reason for the wait can explain that both sides are waiting for each other.
    joiners: Joiners,
    /// Logs failed logins.
    audit: Audit,
}

/// A connection that was accepted while the server has no identity.
struct EarlyConnection {
    from: SocketAddr,
    stream: Stream,
    is_http: bool,
    is_authenticated: bool,
    /// Whether the connection ends once its output is sent.
    is_closing: bool,
    parser: Parser,
    input: Vec<u8>,
    /// The number of bytes at the start of `input` whose requests have been answered.
    answered: usize,
    output: Output,
}

impl WaitLoop {
    fn new(settings: &Settings, tls: Option<Tls>, reason: String) -> Result<WaitLoop, Fatal> {
        let poll = Poll::new().map_err(Fatal::transient)?;
        let (listeners, connections) = (Vec::new(), BTreeMap::new());
        Ok(WaitLoop {
            settings: settings.clone(),
            password: Arc::new(Mutex::new(settings.password.clone())),
            reloaders: vec![Reloader::new(Group::Tls)],
            poll,
            listeners,
            tls,
            connections,
            next_token: FIRST_CONNECTION,
            reason,
            has_history: false,
            joiners: Joiners::default(),
            audit: Audit::default(),
        })
    }

    /// Serves connections while a thread runs `ask`, which contacts the other servers. `ask` gets the settings, and a
    /// channel on which it may send an updated reason for the wait. Returns the result of `ask`, or `None` if a stop is
    /// requested first.
    fn wait<T: Send + 'static>(
        mut self,
        signals: &EarlySignals,
        ask: impl FnOnce(&Settings, &mpsc::SyncSender<String>) -> T + Send + 'static,
    ) -> Result<Option<T>, Fatal> {
        info!("{}", self.reason);
        service::report_ready();
        let ((sender, reasons), own) = (mpsc::sync_channel(1), self.settings.clone());
        let asker = std::thread::Builder::new().name("members".to_owned()).spawn(move || ask(&own, &sender));
        let asker = asker.map_err(Fatal::no_thread)?;
        let mut has_reloaded = false;
        let (started, mut level, mut seconds) = (Instant::now(), Level::Info, 0);
        while !asker.is_finished() {
            if signals.wants_stop() {
                return Ok(None);
            }
            if signals.reload.swap(false, Ordering::SeqCst) {
                has_reloaded = true;
                self.reloaders.iter_mut().for_each(Reloader::request);
            }
            for reloader in &mut self.reloaders {
                reloader.advance(&mut self.settings, |reload, settings| {
                    reload.apply(settings, self.tls.as_ref(), None)?;
                    self.password.lock().expect("no holder panics").clone_from(&settings.password);
                    Ok(())
                });
            }
            if let Some(reason) = reasons.try_recv().ok().filter(|it| *it != self.reason) {
                log!(level, "not ready: {reason}");
                self.reason = reason;
            }
            // Waiting is normal while the servers of a new cluster are being started. Only a long wait causes a
            // warning.
            if level == Level::Info && started.elapsed() >= FIRST_START_GRACE {
                level = Level::Warn;
                warn!("not ready: {}", self.reason);
            }
            if started.elapsed().as_secs() > seconds {
                seconds += 1;
                self.audit.tick();
            }
            self.turn();
        }
        // This loop has reloaded only the TLS files and the passwords. Pass the signal on, so that the main event loop
        // reloads the other files too.
        signals.reload.fetch_or(has_reloaded, Ordering::SeqCst);
        Ok(Some(asker.join().expect("asking does not panic")))
    }

    /// Waits up to a [`TICK`] for events, and handles them.
    fn turn(&mut self) {
        let mut events = Events::with_capacity(MAX_CONNECTIONS);
        if let Err(error) = self.poll.poll(&mut events, Some(TICK))
            && error.kind() != ErrorKind::Interrupted
        {
            warn!("cannot wait for events: {error}");
        }
        for token in events.iter().map(Event::token) {
            let connection = self.connections.get_mut(&token);
            if connection.is_some_and(|it| {
                !it.serve(&self.settings, &self.reason, self.has_history, &self.joiners, &mut self.audit)
                    .unwrap_or(false)
            }) {
                self.connections.remove(&token);
            }
        }
        for position in 0..self.listeners.len() {
            // After an error, the next turn tries again.
            while self.accept(position).is_ok() {}
        }
    }

    fn accept(&mut self, position: usize) -> io::Result<()> {
        let (kind, listener) = &self.listeners[position];
        let ((socket, from), is_http) = (listener.accept()?, *kind == HTTP);
        let mut stream = match &self.tls {
            Some(tls) if !is_http => tls.accept(socket).map_err(io::Error::other)?,
            _ => Stream::Plain(socket),
        };
        let token = Token(self.next_token);
        self.next_token += 1;
        self.poll.registry().register(stream.socket(), token, Interest::READABLE | Interest::WRITABLE)?;
        if self.connections.len() >= MAX_CONNECTIONS {
            self.connections.pop_first();
        }
        let connection = EarlyConnection {
            from: system::unmapped(from),
            stream,
            is_http,
            is_authenticated: self.settings.password.is_none(),
            is_closing: false,
            parser: Parser::new(),
            input: Vec::new(),
            answered: 0,
            output: Output::with_idle_capacity(0),
        };
        self.connections.insert(token, connection);
        Ok(())
    }
}

impl EarlyConnection {
    /// Reads and answers all that has arrived. Returns whether the connection stays open.
    fn serve(
        &mut self,
        settings: &Settings,
        reason: &str,
        has_history: bool,
        joiners: &Joiners,
        audit: &mut Audit,
    ) -> io::Result<bool> {
        let mut buffer = [0; 4_096];
        while !self.is_closing {
            match self.stream.read(&mut buffer) {
                Ok(0) => self.is_closing = true,
                Ok(count) => {
                    self.input.extend_from_slice(&buffer[..count]);
                    self.is_closing = !self.answer(settings, reason, has_history, joiners, audit)
                        || self.input.len() > MAX_INPUT_BYTES;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let is_sent = self.output.send(&mut self.stream)?;
        Ok(!(self.is_closing && is_sent))
    }

    /// Answers the complete requests. Returns whether more may follow.
    fn answer(
        &mut self,
        settings: &Settings,
        reason: &str,
        has_history: bool,
        joiners: &Joiners,
        audit: &mut Audit,
    ) -> bool {
        if self.is_http {
            let page = |path: &str| match path {
                "/live" => Some(("200 OK", "it lives\n".to_owned())),
                "/ready" | "/metrics" => Some(("503 Service Unavailable", format!("{reason}\n"))),
                _ => None,
            };
            return !http::respond(&self.input, page, self.output.buffer_mut());
        }
        // Close connections that use the protocol between members, because this server is not a member yet. Such a
        // connection is meant either for the member that previously had this address, or for the member that this
        // server is about to become.
        if self.input[0] == frames::MAGIC[0] {
            return false;
        }
        loop {
            let limits = Limits { is_authenticated: self.is_authenticated, ..Limits::default() };
            match self.parser.next(&self.input, &mut self.answered, &limits) {
                // Close the connection, as a member without a leader does. A Sentinel client then tries the next
                // server.
                Ok(Some(args)) if args[0].eq_ignore_ascii_case(b"SENTINEL") && self.is_authenticated => return false,
                Ok(Some(args)) => {
                    if let [command, b"JOIN", address, ..] = args[..]
                        && command == COMMAND.as_bytes()
                        && self.is_authenticated
                    {
                        joiners.note(address, settings);
                    }
                    let note_failure = || audit.note_failed_login(self.from, Some("default"));
                    let reply = reply(&args, &mut self.is_authenticated, settings, reason, has_history, note_failure);
                    self.output.buffer_mut().extend_from_slice(format!("{reply}\r\n").as_bytes());
                }
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }
}

/// Returns the RESP reply to a request, without the final CRLF. [`COMMAND`] is the internal command with which other
/// servers and the command-line tools query and change the membership.
fn reply(
    args: &[&[u8]],
    is_authenticated: &mut bool,
    settings: &Settings,
    reason: &str,
    has_history: bool,
    note_failed_login: impl FnOnce(),
) -> String {
    let is = |name: &str| args[0].eq_ignore_ascii_case(name.as_bytes());
    let reason = reason.replace(char::is_control, " ");
    match args[1..] {
        [guess] | [b"default", guess] if is("AUTH") => {
            if settings.password.as_ref().is_some_and(|it| !it.matches(guess)) {
                note_failed_login();
                return "-WRONGPASS invalid username-password pair or user is disabled.".to_owned();
            }
            *is_authenticated = true;
            "+OK".to_owned()
        }
        // Named users can log in only once this server is a member.
        [_, _] if is("AUTH") => "-CLUSTERDOWN this server is no member yet".to_owned(),
        _ if !*is_authenticated => "-NOAUTH Authentication required.".to_owned(),
        [] if is("PING") => "+PONG".to_owned(),
        // This server must not report itself as empty. Older releases would not understand a new reply to `STATE`. So
        // reply with this error, to which servers of every release react by waiting and showing its text.
        _ if is(COMMAND) && has_history => {
            format!("-{TRY_AGAIN}its files were removed, but its history has data. Its log says what to do")
        }
        [b"STATE"] if is(COMMAND) => {
            let state = State::empty(settings).to_string();
            format!("${}\r\n{state}", state.len())
        }
        // This error makes a tool that waits for the cluster try another member, or retry later.
        _ if is(COMMAND) => {
            let address = settings.advertise.as_deref().unwrap_or_default();
            format!("-{TRY_AGAIN}the server at {address} is empty, and no member yet. Its log says why")
        }
        _ => format!("-CLUSTERDOWN {reason}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::process::system::{TcpStream, deliver_all};

    const OPTIONS: &str = "--advertise a:1 --members a:1,b:1";

    /// Sends `input` to an empty server with the password "secret". Returns its output, and whether it stays open.
    fn visit(input: &str, has_history: bool, joiners: &Joiners) -> (String, bool) {
        let mut connection = EarlyConnection {
            from: SocketAddr::from(([192, 0, 2, 1], 1)),
            stream: Stream::Plain(TcpStream::connect(([192, 0, 2, 1], 1).into()).expect("it is simulated")),
            is_http: input.contains("HTTP"),
            is_authenticated: false,
            is_closing: false,
            parser: Parser::new(),
            input: input.replace(';', "\r\n").into(),
            answered: 0,
            output: Output::with_idle_capacity(0),
        };
        let settings = Settings::with(OPTIONS, Some("secret"));
        let stays = connection.answer(&settings, "it\nwaits", has_history, joiners, &mut Audit::default());
        (String::from_utf8_lossy(connection.output.buffer_mut()).replace("\r\n", ";"), stays)
    }

    #[test]
    fn an_empty_server_reports_its_state_only_after_a_login() {
        for (input, start, stays) in [
            ("PING;", "-NOAUTH", true),
            ("LEASEKV.MEMBER STATE;", "-NOAUTH", true),
            ("SENTINEL masters;", "-NOAUTH", true),
            ("AUTH wrong;PING;", "-WRONGPASS invalid username-password pair or user is disabled.;-NOAUTH", true),
            ("AUTH app secret;PING;", "-CLUSTERDOWN this server is no member yet;-NOAUTH", true),
            ("auth default secret;ping;", "+OK;+PONG;", true),
            ("AUTH secret;GET a;", "+OK;-CLUSTERDOWN it waits;", true),
            ("AUTH secret;LEASEKV.MEMBER STATE;", "+OK;$17;empty a:1 a:1,b:1;", true),
            ("AUTH secret;LEASEKV.MEMBER LIST;", "+OK;-TRYAGAIN the server at a:1 is empty", true),
            ("AUTH secret;sentinel masters;", "+OK;", false),
            ("*x;", "", false),
            ("\0leasekv", "", false),
            ("GET /live HTTP/1.1;", "", true),
            ("GET /live HTTP/1.1;;", "HTTP/1.1 200", false),
            ("GET /ready HTTP/1.1;;", "HTTP/1.1 503", false),
            ("GET /metrics HTTP/1.1;;", "HTTP/1.1 503", false),
            ("GET / HTTP/1.1;;", "HTTP/1.1 404", false),
        ] {
            let (output, has_stayed) = visit(input, false, &Joiners::default());
            assert!(output.starts_with(start) && has_stayed == stays, "{input}: {output}, {has_stayed}");
        }
    }

    #[test]
    fn a_server_whose_history_has_data_does_not_say_that_it_is_empty() {
        let (output, _) = visit("AUTH secret;LEASEKV.MEMBER STATE;", true, &Joiners::default());
        assert!(output.starts_with("+OK;-TRYAGAIN its files were removed"), "{output}");
    }

    #[test]
    fn only_a_request_to_join_after_a_login_shows_a_joiner() {
        for (input, is_joiner) in [
            ("AUTH secret;LEASEKV.MEMBER JOIN b:1 7;", true),
            ("LEASEKV.MEMBER JOIN b:1 7;", false),
            ("AUTH secret;LEASEKV.MEMBER MOVE b:1 7;", false),
            ("AUTH secret;SET JOIN b:1;", false),
        ] {
            let (joiners, before) = (Joiners::default(), Instant::now());
            visit(input, false, &joiners);
            assert_eq!(joiners.contains("b:1", before), is_joiner, "{input}");
        }
    }

    /// Lets `act` use a `WaitLoop`. It gets a function that opens a connection to it.
    fn with_wait_loop(act: impl FnOnce(&mut WaitLoop, &dyn Fn() -> TcpStream)) {
        let (settings, address) = (Settings::with(OPTIONS, Some("secret")), SocketAddr::from(([192, 0, 2, 1], 1)));
        let mut wait_loop = WaitLoop::new(&settings, None, String::new()).expect("it is simulated");
        let listener = bind(address).and_then(|it| listen(it, &wait_loop.poll, LISTENER)).expect("it is unused");
        wait_loop.listeners.push((LISTENER, listener));
        act(&mut wait_loop, &|| {
            let stream = TcpStream::connect(address).expect("it is simulated");
            deliver_all();
            stream
        });
    }

    #[test]
    fn the_257th_connection_closes_the_oldest() {
        with_wait_loop(|wait_loop, connect| {
            let mut streams = Vec::from_iter((0..256).map(|_| connect()));
            for expected in [vec![], vec![0]] {
                wait_loop.turn();
                deliver_all();
                let is_closed =
                    |at: &usize| !streams[*at].peek(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
                assert_eq!(Vec::from_iter((0..streams.len()).filter(is_closed)), expected);
                streams.push(connect());
            }
        });
    }

    #[test]
    fn a_connection_may_send_16_kib() {
        with_wait_loop(|wait_loop, connect| {
            let mut stream = connect();
            wait_loop.turn();
            let connection = wait_loop.connections.values_mut().next().expect("it is accepted");
            let stays = [format!("AUTH secret\r\nECHO {:16364}\r\n", "a"), "P".to_owned()].map(|input| {
                io::Write::write_all(&mut stream, input.as_bytes()).expect("there is room");
                deliver_all();
                connection
                    .serve(&wait_loop.settings, "", false, &wait_loop.joiners, &mut wait_loop.audit)
                    .expect("it works")
            });
            assert_eq!(stays, [true, false]);
        });
    }
}
