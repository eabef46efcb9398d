//! Starts and stops the servers of each compared system, finds their leader, and measures their processor time and
//! memory.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tempfile::TempDir;

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::codec::{Answer, BlockingClient, Codec, key};
use crate::load::{self, Load, Measurement, Until};
use crate::resp::{Resp, Wait, Waiting};
use crate::standalone::Address;

/// The timeout for an election, a connection or a response.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The file of users for a [secured](System::start_secured) server.
const USERS: &str = "user default off\nuser app on >password-of-the-app ~* &* +@all -@admin\n";
/// The leasekv-server to measure: the program in the variable `BENCH_SERVER`, or else the one that Cargo has built.
static SERVER: LazyLock<String> =
    LazyLock::new(|| std::env::var("BENCH_SERVER").unwrap_or(env!("CARGO_BIN_EXE_leasekv-server").to_owned()));

/// A system to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A cluster of three leasekv-servers.
    Leasekv,
    /// A single leasekv-server.
    LeasekvAlone,
    /// A single Redis that syncs its log before it acknowledges a write.
    RedisSynced,
    /// A single Valkey that syncs its log before it acknowledges a write.
    ValkeySynced,
    /// Such a Valkey with two replicas, which sync as well.
    ValkeyReplicated(Wait),
}

impl Kind {
    /// The name in the table of results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Leasekv => "leasekv",
            Kind::LeasekvAlone => "leasekv, alone",
            Kind::RedisSynced => "Redis, synced",
            Kind::ValkeySynced => "Valkey, synced",
            Kind::ValkeyReplicated(Wait::Never) => "Valkey, 2 replicas, no wait",
            Kind::ValkeyReplicated(Wait::Sync) => "Valkey, 2 replicas, WAITAOF",
            Kind::ValkeyReplicated(Wait::Receipt) => "Valkey, 2 replicas, WAIT",
            Kind::ValkeyReplicated(Wait::Both) => "Valkey, 2 replicas, WAIT and WAITAOF",
        }
    }

    /// The program that must be installed.
    pub(crate) fn program(self) -> &'static str {
        match self {
            Kind::Leasekv | Kind::LeasekvAlone => &SERVER,
            Kind::RedisSynced => "redis-server",
            Kind::ValkeySynced | Kind::ValkeyReplicated(_) => "valkey-server",
        }
    }

    pub(crate) fn is_installed(self) -> bool {
        let output = Command::new(self.program()).arg("--version").output();
        output.is_ok_and(|output| output.status.success())
    }

    /// Returns the codec for talking to this system.
    pub(crate) fn codec(self) -> Box<dyn Codec> {
        match self {
            Kind::ValkeyReplicated(wait) => Box::new(Waiting::new(wait)),
            _ => Box::new(Resp),
        }
    }

    fn servers(self) -> usize {
        match self {
            Kind::Leasekv | Kind::ValkeyReplicated(_) => 3,
            _ => 1,
        }
    }
}

/// Valkey, or Redis if that is missing.
pub(crate) fn synced_peer() -> Kind {
    if Kind::ValkeySynced.is_installed() { Kind::ValkeySynced } else { Kind::RedisSynced }
}

/// The running servers of one benchmarked system.
pub(crate) struct System {
    pub(crate) kind: Kind,
    /// The addresses for clients.
    pub(crate) addresses: Vec<SocketAddr>,
    /// The addresses at which the servers reach each other, if that takes time. Otherwise empty.
    relays: Vec<SocketAddr>,
    /// The addresses of leasekv's standalone ports; empty if it has none.
    standalone_addresses: Vec<SocketAddr>,
    pub(crate) program: String,
    /// Further options of each server.
    options: &'static [&'static str],
    /// Whether clients need TLS and a user.
    is_secured: bool,
    processes: Vec<Child>,
    directory: TempDir,
}

impl System {
    /// Starts the servers, and waits until there is a leader.
    pub(crate) fn start(kind: Kind) -> System {
        System::new(kind, kind.program(), &[], Vec::new(), Duration::ZERO).launch()
    }

    /// Starts a single server whose clients need [these options](Self::client_options).
    pub(crate) fn start_secured(kind: Kind) -> System {
        let mut system = System::new(kind, kind.program(), &[], Vec::new(), Duration::ZERO);
        Authority::new().issue(system.directory.path(), "127.0.0.1");
        for (name, text) in [("users", USERS), ("password", "password-of-the-members")] {
            fs::write(system.directory.path().join(name), text).expect("a file");
        }
        system.is_secured = true;
        system.launch()
    }

    /// The options that `redis-benchmark` needs for this system.
    pub(crate) fn client_options(&self) -> &[&str] {
        match self.is_secured {
            true => &["--tls", "--insecure", "--user", "app", "-a", "password-of-the-app"],
            false => &[],
        }
    }

    /// Starts leasekv from `program`, and waits until each server takes clients at its standalone port.
    pub(crate) fn start_with_standalone_ports(kind: Kind, program: &str) -> System {
        System::start_distant(kind, program, Duration::ZERO)
    }

    /// The same for any system, with this round trip between its servers.
    pub(crate) fn start_distant(kind: Kind, program: &str, round_trip: Duration) -> System {
        System::start_with_options(kind, program, &[], round_trip)
    }

    /// The same with further options for each server.
    pub(crate) fn start_with_options(
        kind: Kind,
        program: &str,
        options: &'static [&'static str],
        round_trip: Duration,
    ) -> System {
        let ports = if matches!(kind, Kind::Leasekv | Kind::LeasekvAlone) { kind.servers() } else { 0 };
        let system = System::new(kind, program, options, free_addresses(ports), round_trip).launch();
        let until = Instant::now() + TIMEOUT;
        while !system.standalone_addresses.iter().all(|address| TcpStream::connect(address).is_ok()) {
            assert!(Instant::now() < until, "a standalone port of {program} stays closed");
            std::thread::sleep(Duration::from_millis(20));
        }
        system
    }

    /// The addresses at which each server behaves like a single Redis.
    pub(crate) fn standalone_addresses(&self) -> &[SocketAddr] {
        if self.standalone_addresses.is_empty() { &self.addresses } else { &self.standalone_addresses }
    }

    pub(crate) fn leader_address(&self) -> SocketAddr {
        self.addresses[self.leader()]
    }

    fn new(
        kind: Kind,
        program: &str,
        options: &'static [&'static str],
        standalone_addresses: Vec<SocketAddr>,
        round_trip: Duration,
    ) -> System {
        // Use Cargo's target directory, because the system's temporary directory may be in memory rather than on disk.
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"));
        let system = System {
            kind,
            addresses: free_addresses(kind.servers()),
            relays: free_addresses(if round_trip.is_zero() { 0 } else { kind.servers() }),
            standalone_addresses,
            program: program.to_owned(),
            options,
            is_secured: false,
            processes: Vec::new(),
            directory: directory.expect("a directory"),
        };
        system
            .relays
            .iter()
            .zip(&system.addresses)
            .for_each(|(from, to)| crate::distance::relay(*from, *to, round_trip));
        system
    }

    fn launch(mut self) -> System {
        self.processes = (0..self.kind.servers()).map(|position| self.spawn(position)).collect();
        self.leader();
        if let Kind::ValkeyReplicated(_) = self.kind {
            self.replicate();
        }
        self
    }

    /// Makes the other Valkeys replicas of the first, and waits until they have its keys.
    pub(crate) fn replicate(&self) {
        let master = self.peer_addresses()[0];
        let request = format!("REPLICAOF {} {}\r\nINFO\r\n", master.ip(), master.port());
        for replica in &self.addresses[1..] {
            // A replica rewrites its log after the first transfer, and reports no sync until then.
            wait_for_reply(*replica, &request, &["master_link_status:up", "aof_rewrite_in_progress:0"]);
        }
    }

    /// The addresses at which the servers reach each other.
    fn peer_addresses(&self) -> &[SocketAddr] {
        if self.relays.is_empty() { &self.addresses } else { &self.relays }
    }

    fn spawn(&self, position: usize) -> Child {
        let address = self.addresses[position];
        let id = (position + 1).to_string();
        let data = self.directory.path().join(&id);
        fs::create_dir_all(&data).expect("a directory");
        let mut command = Command::new(&self.program);
        match self.kind {
            Kind::Leasekv | Kind::LeasekvAlone => {
                let members: Vec<String> = self.peer_addresses().iter().map(SocketAddr::to_string).collect();
                command
                    .args(["--listen", &address.to_string()])
                    .args(["--members", &members.join(",")])
                    .args(["--advertise", &members[position]])
                    .arg("--data")
                    .arg(&data);
                if let Some(address) = self.standalone_addresses.get(position) {
                    command.args(["--listen-standalone", &address.to_string()]);
                }
            }
            Kind::RedisSynced | Kind::ValkeySynced | Kind::ValkeyReplicated(_) => {
                command
                    .args(["--bind", "127.0.0.1", "--port", &address.port().to_string()])
                    .args(["--save", "", "--appendfsync", "always", "--appendonly", "yes"])
                    .args(["--aof-use-rdb-preamble", "no", "--repl-diskless-sync-delay", "0"])
                    // Turn off log rewriting, which would distort the measurements.
                    .args(["--auto-aof-rewrite-percentage", "0", "--dir"])
                    .arg(&data);
            }
        }
        if self.is_secured {
            let (port, file) = (address.port(), self.directory.path().display());
            let options = match self.kind {
                Kind::Leasekv | Kind::LeasekvAlone => format!(
                    "--tls-cert,{file}/cert,--tls-key,{file}/key,--tls-ca,{file}/ca,--users-file,{file}/users,\
                     --password-file,{file}/password"
                ),
                _ => format!(
                    "--tls-cert-file,{file}/cert,--tls-key-file,{file}/key,--tls-auth-clients,no,--aclfile,{file}/users,\
                     --port,0,--tls-port,{port}"
                ),
            };
            command.args(options.split(','));
        }
        command.args(self.options).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().expect("it is installed")
    }

    /// Waits until there is a leader, and returns its index in `addresses`.
    pub(crate) fn leader(&self) -> usize {
        let until = Instant::now() + TIMEOUT;
        loop {
            let leader = (0..self.addresses.len()).find(|position| self.leads(*position));
            match leader {
                Some(position) => return position,
                None => std::thread::sleep(Duration::from_millis(20)),
            }
            assert!(Instant::now() < until, "nobody leads {}", self.kind.name());
        }
    }

    fn leads(&self, position: usize) -> bool {
        if self.is_secured {
            return self.listens(position);
        }
        let leader_marker = match self.kind {
            Kind::Leasekv | Kind::LeasekvAlone => "raft_role:leader",
            Kind::RedisSynced | Kind::ValkeySynced | Kind::ValkeyReplicated(_) => "role:master",
        };
        let request = "INFO replication\r\nQUIT\r\n";
        ask(self.addresses[position], request).is_ok_and(|answer| answer.contains(leader_marker))
    }

    /// The term of leasekv's leader, which grows with each election. It is 0 for Redis and Valkey.
    pub(crate) fn term(&self) -> u64 {
        self.info("term")
    }

    /// A number in the leader's `INFO`, or 0 if it has no such field.
    pub(crate) fn info(&self, field: &str) -> u64 {
        let info = ask(self.leader_address(), "INFO\r\nQUIT\r\n").expect("the leader answers");
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value.map_or(0, |value| value.parse().expect("a number"))
    }

    /// Waits until a leasekv-server has caught up with its cluster.
    pub(crate) fn wait_until_ready(&self, position: usize) {
        let until = Instant::now() + 10 * TIMEOUT;
        let info = || ask(self.addresses[position], "INFO replication\r\nQUIT\r\n");
        while !info().is_ok_and(|info| info.contains("\nready:1")) {
            assert!(Instant::now() < until, "{} stays unready", self.kind.name());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub(crate) fn listens(&self, position: usize) -> bool {
        TcpStream::connect(self.addresses[position]).is_ok()
    }

    /// Starts three Sentinels for the first Valkey, and waits until they know all other processes.
    pub(crate) fn start_sentinels(&mut self) {
        let (master, addresses) = (self.addresses[0], free_addresses(3));
        for address in &addresses {
            let lines = [
                format!("bind {}\nport {}", address.ip(), address.port()),
                format!("sentinel monitor bench {} {} 2", master.ip(), master.port()),
                // About as long as leasekv waits for its leader. The default is 30 s.
                "sentinel down-after-milliseconds bench 500".to_owned(),
                // A split vote is repeated after twice this time. The default is 3 minutes.
                "sentinel failover-timeout bench 2000".to_owned(),
            ];
            let file = self.directory.path().join(format!("sentinel-{}.conf", address.port()));
            fs::write(&file, lines.join("\n")).expect("a file");
            let mut command = Command::new(&self.program);
            command.arg(file).arg("--sentinel").stdin(Stdio::null()).stdout(Stdio::null());
            self.processes.push(command.spawn().expect("it is installed"));
        }
        for address in addresses {
            wait_for_reply(address, "INFO sentinel\r\n", &["status=ok", "slaves=2,sentinels=3"]);
        }
    }

    /// Benchmarks the leader with `load`. If a request fails, for instance after a failover, prints the error and
    /// starts over.
    pub(crate) fn load(&mut self, load: &Load) -> Measurement {
        let kind = self.kind;
        self.load_with(load, System::leader_address, || kind.codec())
    }

    /// Like [`System::load`], but at any port, and with custom requests, encoded by the codecs from `new_codec`.
    pub(crate) fn load_with(
        &mut self,
        load: &Load,
        address: Address,
        new_codec: impl Fn() -> Box<dyn Codec>,
    ) -> Measurement {
        for _ in 0..5 {
            let address = address(self);
            let before = self.processor_time();
            match load::run(load, address, &new_codec) {
                Err(problem) => println!("{}, and once more: {problem}", self.kind.name()),
                Ok(mut measured) => {
                    // Compute the processor time per request. The measured time includes the warm-up, so count the
                    // warm-up's requests, too.
                    let seconds = (self.processor_time() - before).as_secs_f64();
                    if let Until::Elapsed(duration) = load.until {
                        let all = measured.per_second * (duration + load::WARM_UP).as_secs_f64();
                        measured.cpu_us = seconds * 1e6 / all;
                    }
                    return measured;
                }
            }
        }
        panic!("{} cannot be measured", self.kind.name());
    }

    pub(crate) fn fill(&mut self, keys: u64) {
        self.load(&Load { connections: 64, pipeline: 16, keys, until: Until::EachKey });
    }

    /// The total processor time of all servers.
    pub(crate) fn processor_time(&self) -> Duration {
        const TICK: Duration = Duration::from_millis(10);
        let times = self.processes.iter().map(|process| {
            let stat = fs::read_to_string(format!("/proc/{}/stat", process.id()));
            let stat = stat.unwrap_or_default();
            // Read the user time and the kernel time. Count the fields from the `)` that ends the program's name,
            // because the name may contain spaces.
            let fields = stat.rsplit(')').next().unwrap_or_default().split(' ');
            let ticks = fields.skip(12).take(2).filter_map(|it| it.parse::<u32>().ok());
            // The times of the threads are exact, but lack those that have ended.
            let threads = fs::read_dir(format!("/proc/{}/task", process.id())).into_iter().flatten().flatten();
            let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("schedstat")).ok());
            let nanos = stats.filter_map(|stat| stat.split(' ').next()?.parse::<u64>().ok());
            Duration::from_nanos(nanos.sum()).max(TICK * ticks.sum())
        });
        times.sum()
    }

    /// The memory that a server uses at present, in bytes.
    pub(crate) fn memory(&self, position: usize) -> u64 {
        self.status_bytes(position, "VmRSS:")
    }

    /// The maximum memory that a server has used, in bytes.
    pub(crate) fn peak_memory(&self, position: usize) -> u64 {
        self.status_bytes(position, "VmHWM:")
    }

    fn status_bytes(&self, position: usize, name: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.processes[position].id()));
        let status = status.unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        kib.unwrap_or(0) * 1_024
    }

    /// Whether a leasekv-server is writing a snapshot.
    pub(crate) fn writes_snapshot(&self, position: usize) -> bool {
        let data = self.directory.path().join((position + 1).to_string());
        let files = fs::read_dir(data).expect("a directory");
        let mut names = files.flatten().map(|file| file.file_name());
        names.any(|name| {
            let name = name.to_string_lossy();
            name.starts_with("snapshot-") && name.ends_with(".tmp")
        })
    }

    /// Waits until server 0 has loaded its data and acknowledges a put.
    pub(crate) fn wait_until_it_serves(&self) {
        let until = Instant::now() + 10 * TIMEOUT;
        loop {
            let put = BlockingClient::connect(self.addresses[0], self.kind.codec(), TIMEOUT)
                .and_then(|mut connection| connection.put(&key(0)));
            if matches!(put, Ok(Answer::Done)) {
                return;
            }
            assert!(Instant::now() < until, "{} stays away", self.kind.name());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills a server with SIGKILL, like a crash of the process.
    pub(crate) fn kill(&mut self, position: usize) {
        self.processes[position].kill().expect("it lives");
        self.processes[position].wait().expect("a child");
    }

    /// Stops a server with SIGSTOP. Its connections stay open, like those of a machine that has lost power.
    pub(crate) fn freeze(&mut self, position: usize) {
        let pid = Pid::from_child(&self.processes[position]);
        kill_process(pid, Signal::STOP).expect("it lives");
        // Wait until the signal has taken effect, because the server may acknowledge puts until then.
        waitpid(Some(pid), WaitOptions::UNTRACED).expect("a child");
    }

    /// Restarts a killed server, and waits until it accepts connections.
    pub(crate) fn restart(&mut self, position: usize) {
        self.processes[position] = self.spawn(position);
        let until = Instant::now() + 10 * TIMEOUT;
        while !self.listens(position) {
            assert!(Instant::now() < until, "{} stays away", self.kind.name());
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn send(address: SocketAddr, request: &str) -> std::io::Result<TcpStream> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    socket.write_all(request.as_bytes())?;
    Ok(socket)
}

/// Sends `request`, and returns all that the server sends until it closes the connection.
fn ask(address: SocketAddr, request: &str) -> std::io::Result<String> {
    let mut answer = Vec::new();
    send(address, request)?.read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Repeats `request` until the reply has all of `parts`.
fn wait_for_reply(address: SocketAddr, request: &str, parts: &[&str]) {
    let reply = || {
        let socket = send(address, request)?;
        // A Sentinel has no `QUIT`.
        socket.shutdown(Shutdown::Write)?;
        std::io::read_to_string(socket)
    };
    let until = Instant::now() + TIMEOUT;
    while !reply().is_ok_and(|reply| parts.iter().all(|part| reply.contains(part))) {
        assert!(Instant::now() < until, "{address} does not report {parts:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

impl Drop for System {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // The process may have ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
