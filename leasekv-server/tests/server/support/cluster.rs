//! Starts servers on free ports and with temporary directories for a test, and stops them at its end.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use rustls::ClientConfig;
use tempfile::TempDir;

use crate::addresses::{free_addresses, is_free};
use crate::certificates::Authority;
use crate::child;
use crate::client::{Client, Value, shortened};

/// The timeout of [`wait_until`]. It is generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) const STANDALONE: &str = "--listen-standalone";
/// The options for requests that take a good part of a second. The time limit counts elapsed time, so on a busy
/// machine they could reach the usual one. See also [`Cluster::patient_client`].
pub(crate) const LONG_REQUESTS: &[&str] = &["--max-request-time", "120"];
pub(crate) const MEMBERS_PASSWORD: &str = "MEMBERS-PASSWORD";
pub(crate) const USERS_PAGE: &str = include_str!("../../../../docs/server/users.md");

/// The file of users, as the manual prints it.
pub(crate) fn users_of_manual() -> &'static str {
    USERS_PAGE.split("```").find_map(|block| block.strip_prefix("text\n")).expect("the file")
}

/// Whether a test's connections are encrypted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transport {
    Plain,
    Tls,
}

/// Makes two tests of each function that takes a [`Transport`].
macro_rules! with_and_without_tls {
    ($($(#[$attribute:meta])* $name:ident),+ $(,)?) => {$(
        mod $name {
            #[test]
            $(#[$attribute])*
            fn plain() {
                super::$name($crate::cluster::Transport::Plain);
            }

            #[test]
            $(#[$attribute])*
            fn tls() {
                super::$name($crate::cluster::Transport::Tls);
            }
        }
    )+};
}
pub(crate) use with_and_without_tls;

/// The server processes of one test: either a cluster or a single standalone server. Methods identify a server by its
/// index, which starts at 0. Its member ID is the index plus one.
#[derive(Debug)]
pub(crate) struct Cluster {
    directory: TempDir,
    addresses: Vec<SocketAddr>,
    /// The addresses to pass in `--listen-standalone`; empty without that option.
    standalone: Vec<SocketAddr>,
    /// The addresses to pass in `--members`. A server whose index is `founders.len()` or higher gets no such list.
    founders: Vec<SocketAddr>,
    /// Whether the founders get `--id` and `--peers` instead.
    uses_peers: bool,
    /// Additional command-line options for all servers.
    options: Vec<String>,
    /// Shell commands that run before a server is started.
    shell_prelude: String,
    /// The settings for encrypted connections of clients; `None` for plain connections.
    tls: Option<Arc<ClientConfig>>,
    /// The directory of the TLS files or the users, if the cluster has made them itself.
    files: Option<TempDir>,
    /// What clients send to log in at `--listen`.
    password: Option<&'static str>,
    processes: Vec<Option<Child>>,
}

impl Cluster {
    /// Starts `count` servers, and waits until they form a cluster. `options` are additional command-line options.
    pub(crate) fn start(count: usize, options: &[&str]) -> Cluster {
        Cluster::start_with(count, options, None)
    }

    /// Like [`start`](Self::start), with the given transport for clients and members.
    pub(crate) fn start_over(transport: Transport, count: usize, options: &[&str]) -> Cluster {
        let Transport::Tls = transport else {
            return Cluster::start(count, options);
        };
        let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
        authority.issue(directory.path(), "127.0.0.1");
        let [cert, key, ca] = ["cert", "key", "ca"].map(|it| directory.path().join(it).display().to_string());
        let files = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca];
        let options = [options, &files].concat();
        let mut cluster = Cluster::start_with(count, &options, Some(authority.client_config()));
        cluster.files = Some(directory);
        cluster
    }

    /// Like [`start`](Self::start), with standalone ports and these `users`. [`client`](Self::client) is an operator.
    pub(crate) fn with_users(count: usize, users: &str, options: &[&str]) -> Cluster {
        let directory = tempfile::tempdir().expect("a directory");
        let [users, password] = [("users", users), ("password", MEMBERS_PASSWORD)].map(|(name, text)| {
            fs::write(directory.path().join(name), text).expect("a file");
            directory.path().join(name).display().to_string()
        });
        let mut cluster = Cluster::start(
            count,
            &[&[STANDALONE, "--users-file", &users, "--password-file", &password], options].concat(),
        );
        (cluster.files, cluster.password) = (Some(directory), Some(MEMBERS_PASSWORD));
        cluster
    }

    /// Replaces the file of users, and waits until the running servers have read it.
    pub(crate) fn reload_users(&self, users: &str) {
        fs::write(self.files.as_ref().expect("it has users").path().join("users"), users).expect("a file");
        for position in self.running() {
            let reloads = || self.log(position).matches(" users: ").count();
            let before = reloads();
            self.signal(position, Signal::HUP);
            wait_until("the users are read", || (reloads() > before).then_some(()));
        }
    }

    /// Like [`start`](Self::start), but clients use encrypted connections if `tls` is given.
    pub(crate) fn start_with(count: usize, options: &[&str], tls: Option<Arc<ClientConfig>>) -> Cluster {
        let cluster = Cluster::launch(count, options, tls);
        // A new cluster refuses some commands until all of its members have connected to each other. Also, a member
        // that has started late cannot vote until it has caught up.
        let has_joined = |position| {
            let log = cluster.log(position);
            log.matches("has connected from").count() + 1 >= count && log.contains("] ready: ")
        };
        wait_until("all members have joined", || (count == 1 || (0..count).all(has_joined)).then_some(()));
        cluster
    }

    /// Starts `count` servers without waiting for their first election. With [`STANDALONE`] among the options, each server
    /// gets an address for it, and so do two that are added later.
    pub(crate) fn launch(count: usize, options: &[&str], tls: Option<Arc<ClientConfig>>) -> Cluster {
        let addresses = free_addresses(count);
        let mut cluster = Cluster {
            directory: tempfile::tempdir().expect("a directory"),
            founders: if count > 1 { addresses.clone() } else { Vec::new() },
            uses_peers: false,
            addresses,
            standalone: free_addresses(if options.contains(&STANDALONE) { count + 2 } else { 0 }),
            options: options.iter().filter(|word| **word != STANDALONE).map(|&word| word.to_owned()).collect(),
            shell_prelude: String::new(),
            tls,
            files: None,
            password: None,
            processes: (0..count).map(|_| None).collect(),
        };
        (0..count).for_each(|position| cluster.restart(position));
        let is_founder = |position| cluster.log(position).contains("] listening on ");
        wait_until("all have founded the cluster", || (0..cluster.founders.len()).all(is_founder).then_some(()));
        cluster
    }

    pub(crate) fn address(&self, position: usize) -> SocketAddr {
        self.addresses[position]
    }

    /// Adds a server without starting it, and returns its index.
    pub(crate) fn add(&mut self, address: SocketAddr) -> usize {
        self.addresses.push(address);
        self.processes.push(None);
        self.addresses.len() - 1
    }

    /// Moves a stopped server to a free address, and returns that address. The list of founders is not updated.
    pub(crate) fn relocate(&mut self, position: usize) -> SocketAddr {
        self.addresses[position] = free_addresses(1)[0];
        self.addresses[position]
    }

    /// Sets `--peers` for all later starts. Without addresses, `--peers` and `--id` are left out.
    pub(crate) fn set_peers(&mut self, peers: &[SocketAddr]) {
        (self.founders, self.uses_peers) = (peers.to_vec(), true);
    }

    /// Sets `--members` for all later starts.
    pub(crate) fn set_members(&mut self, members: &[SocketAddr]) {
        (self.founders, self.uses_peers) = (members.to_vec(), false);
    }

    /// Replaces `--members` with `--id` and `--peers` at later starts.
    pub(crate) fn with_peers(mut self) -> Cluster {
        self.uses_peers = true;
        self
    }

    pub(crate) fn process_ids(&self) -> Vec<u32> {
        self.processes.iter().flatten().map(Child::id).collect()
    }

    /// The indexes of the servers that were started and not stopped.
    pub(crate) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.processes.len()).filter(|position| self.processes[*position].is_some())
    }

    pub(crate) fn data_dir(&self, position: usize) -> PathBuf {
        self.directory.path().join(format!("{}", position + 1))
    }

    /// Returns everything that a server has logged, across all its restarts.
    pub(crate) fn log(&self, position: usize) -> String {
        let path = self.directory.path().join(format!("{}.log", position + 1));
        fs::read_to_string(path).unwrap_or_default()
    }

    /// Sets the shell commands that run before each later start of a server.
    pub(crate) fn set_shell_prelude(&mut self, prelude: &str) {
        prelude.clone_into(&mut self.shell_prelude);
    }

    /// Sets the additional options for all later starts of servers.
    pub(crate) fn set_options(&mut self, options: &[&str]) {
        self.options = options.iter().map(|&word| word.to_owned()).collect();
    }

    /// Starts a stopped server, and waits until it answers.
    pub(crate) fn restart(&mut self, position: usize) {
        self.restart_with(position, &[]);
    }

    /// Starts a stopped server with the extra command-line options `options`, and waits until it answers.
    pub(crate) fn restart_with(&mut self, position: usize, options: &[&str]) {
        self.spawn(position, options);
        wait_until("it answers", || {
            let child = self.processes[position].as_mut().expect("it was started");
            let ended = child.try_wait().expect("a child");
            assert!(ended.is_none(), "it has ended: {ended:?}");
            self.try_client(position).ok()?.try_submit(&["PING"]).ok()
        });
    }

    /// Starts a server without waiting until it answers.
    pub(crate) fn spawn(&mut self, position: usize, options: &[&str]) {
        assert!(self.processes[position].is_none(), "it runs");
        let log = self.directory.path().join(format!("{}.log", position + 1));
        let log = File::options().create(true).append(true).open(log);
        let mut command = self.command(position);
        command.args(&self.options).args(options).stderr(log.expect("a file"));
        if cfg!(target_os = "linux") {
            // The servers must also stop if the test is killed.
            command.arg("--end-with-parent");
        }
        let child = command.spawn().expect("the server's program");
        self.processes[position] = Some(child);
    }

    fn command(&self, position: usize) -> Command {
        let mut command = child::command("sh");
        command
            .args(["-c", &format!("{}exec \"$@\"", self.shell_prelude), "sh"])
            .arg(env!("CARGO_BIN_EXE_leasekv-server"))
            .args(["--listen", &self.addresses[position].to_string()])
            .arg("--data")
            .arg(self.data_dir(position))
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        if let Some(address) = self.standalone.get(position) {
            command.args([STANDALONE, &address.to_string()]);
        }
        if position < self.founders.len() && self.uses_peers {
            let peers: Vec<String> =
                self.founders.iter().zip(1..).map(|(address, id)| format!("{id}={address}")).collect();
            command.args(["--id", &format!("{}", position + 1), "--peers", &peers.join(",")]);
        } else if position < self.founders.len() {
            let members: Vec<String> = self.founders.iter().map(SocketAddr::to_string).collect();
            command.args(["--members", &members.join(",")]);
        }
        command
    }

    /// Runs `--dump` for a server. Returns the output: the server's data in the form of Redis commands.
    pub(crate) fn dump(&self, position: usize) -> Vec<u8> {
        let output = self.command(position).arg("--dump").stdout(Stdio::piped()).output();
        let output = output.expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Kills a server with SIGKILL, like a crash of the process.
    pub(crate) fn kill(&mut self, position: usize) {
        let mut child = self.processes[position].take().expect("it runs");
        child.kill().expect("it can be killed");
        let status = child.wait().expect("a child");
        assert_eq!(status.signal(), Some(9), "it had ended: {}", self.log(position));
    }

    /// Stops a server with SIGTERM, and waits until it has ended.
    pub(crate) fn terminate(&mut self, position: usize) -> ExitStatus {
        let child = self.processes[position].take().expect("it runs");
        kill_process(Pid::from_child(&child), Signal::TERM).expect("it lives");
        await_end(child)
    }

    /// Sends a signal to a server, without waiting for the server to exit.
    pub(crate) fn signal(&self, position: usize, signal: Signal) {
        let child = self.processes[position].as_ref().expect("it runs");
        kill_process(Pid::from_child(child), signal).expect("it lives");
    }

    /// Waits for a server to exit by itself.
    pub(crate) fn await_exit(&mut self, position: usize) -> ExitStatus {
        let child = self.processes[position].take().expect("it was started");
        await_end(child)
    }

    fn try_client(&self, position: usize) -> io::Result<Client> {
        let mut client = Client::connect_with(self.addresses[position], self.tls.as_ref())?;
        if let Some(password) = self.password {
            client.try_submit(&["AUTH", password])?;
        }
        Ok(client)
    }

    pub(crate) fn client(&self, position: usize) -> Client {
        self.try_client(position).expect("it listens")
    }

    pub(crate) fn standalone_address(&self, position: usize) -> SocketAddr {
        self.standalone[position]
    }

    /// Connects to a server's standalone port, and waits until that answers.
    pub(crate) fn standalone_client(&self, position: usize) -> Client {
        wait_until("the standalone port answers", || {
            let mut client = Client::connect_with(self.standalone[position], self.tls.as_ref()).ok()?;
            client.try_submit(&["PING"]).ok().map(|_| client)
        })
    }

    /// Waits until there is a leader, and returns its index.
    pub(crate) fn leader(&self) -> usize {
        wait_until("somebody leads", || {
            self.running().find(|&position| {
                let client = self.try_client(position);
                let info = client.and_then(|mut client| client.try_submit(&["INFO", "replication"]));
                info.is_ok_and(|info| info.text().contains("raft_role:leader"))
            })
        })
    }

    pub(crate) fn leader_client(&self) -> Client {
        self.client(self.leader())
    }

    /// A client of the leader that waits long enough for [`LONG_REQUESTS`].
    pub(crate) fn patient_client(&self) -> Client {
        let client = self.leader_client();
        client.set_reply_timeout(Duration::from_secs(240));
        client
    }

    /// Returns the addresses and settings that clients need to connect. They stay valid while servers are restarted.
    pub(crate) fn addresses(&self) -> Addresses {
        Addresses(self.addresses.clone(), self.tls.clone())
    }

    /// Repeats a request until a leader answers it: see [`Addresses::submit_with_retries`].
    #[track_caller]
    pub(crate) fn submit_with_retries(&self, words: &[&str]) -> Value {
        self.addresses().submit_with_retries(&mut None, words)
    }
}

/// The addresses of the servers, and the settings for encrypted connections.
#[derive(Clone, Debug)]
pub(crate) struct Addresses(Vec<SocketAddr>, Option<Arc<ClientConfig>>);

impl Addresses {
    /// Sends a request like a cluster client: follows redirects, and repeats the request until a leader answers it.
    /// So a write may take effect more than once.
    #[track_caller]
    pub(crate) fn submit_with_retries(&self, connection: &mut Option<Client>, words: &[&str]) -> Value {
        let mut next = self.0.iter().cycle();
        let connect = |address| Client::connect_with(address, self.1.as_ref()).ok();
        retry_until("a request is answered", || {
            let client = match connection {
                Some(client) => client,
                None => connection.insert(next.next().and_then(|it| connect(*it)).ok_or("no connection")?),
            };
            match client.try_submit(words) {
                Ok(Value::Error(error)) if error.starts_with("MOVED ") => {
                    let address = error.rsplit(' ').next().and_then(|it| it.parse().ok()).expect("an address");
                    *connection = connect(address);
                    Err(error)
                }
                Ok(Value::Error(error)) if error.starts_with("CLUSTERDOWN") => Err(error),
                Ok(value) => Ok(value),
                Err(error) => {
                    *connection = None;
                    Err(error.to_string())
                }
            }
        })
    }
}

fn await_end(mut child: Child) -> ExitStatus {
    wait_until("it ends", || child.try_wait().expect("a child"))
}

/// Closes a listener, and waits until a server can bind its address. Dropping it is not enough: a child that another
/// thread is starting keeps a copy of the socket between `fork` and `exec`.
pub(crate) fn release(listener: TcpListener) {
    let address = listener.local_addr().expect("an address");
    drop(listener);
    wait_until("the address is free", || is_free(&address).then_some(()));
}

/// Repeats a check until it returns a value. Panics after a timeout.
#[track_caller]
pub(crate) fn wait_until<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    retry_until(what, || check().ok_or("not yet"))
}

/// Like [`wait_until`], for a `check` that writes `bytes` each time to cause a snapshot. The timeout begins only once
/// a snapshot is due, because writing that much can itself take a minute on a busy machine.
#[track_caller]
pub(crate) fn write_until(what: &str, bytes: usize, mut check: impl FnMut() -> Option<()>) {
    const BYTES_PER_SNAPSHOT: usize = 64 << 20;
    if (0..=BYTES_PER_SNAPSHOT / bytes).all(|_| check().is_none()) {
        wait_until(what, check);
    }
}

/// Like [`wait_until`], but a failure shows the last error, such as an unwanted reply.
#[track_caller]
fn retry_until<T, E: Debug>(what: &str, mut check: impl FnMut() -> Result<T, E>) -> T {
    let until = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Ok(found) => return found,
            Err(last) => assert!(Instant::now() < until, "waited in vain until {what}: {}", shortened(&last)),
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Repeats a request until it gets the `expected` reply.
#[track_caller]
pub(crate) fn await_reply(what: &str, mut submit: impl FnMut() -> Value, expected: &Value) {
    retry_until(what, || match submit() {
        reply if reply == *expected => Ok(()),
        reply => Err(reply),
    });
}

/// Repeats a request until its reply contains `part`.
#[track_caller]
pub(crate) fn await_text(what: &str, mut submit: impl FnMut() -> Value, part: &str) {
    retry_until(what, || match submit() {
        reply if reply.text().contains(part) => Ok(()),
        reply => Err(reply),
    });
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for position in 0..self.addresses.len() {
                eprintln!("--- server {}\n{}", position + 1, self.log(position));
            }
        }
        for child in self.processes.iter_mut().flatten() {
            // The process may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
