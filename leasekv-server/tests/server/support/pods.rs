//! Runs servers with the command line in `packaging/kubernetes.yaml`. Only its addresses and its paths are replaced.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;

use rustix::process::{Pid, Signal, kill_process};
use rustls::ClientConfig;
use tempfile::TempDir;

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::{Transport, wait_until};

const MANIFEST: &str = include_str!("../../../packaging/kubernetes.yaml");
/// Where the manifest mounts the Secret.
pub(crate) const PASSWORDS_PATH: &str = "/secrets/passwords";
const PASSWORD: &str = "for members";
pub(crate) const STANDALONE_PASSWORD: &str = "for applications";
const MAX_PODS: usize = 5;

/// The lines after the first line of the manifest that begins with `key`, apart from its indentation.
fn after(key: &str) -> impl Iterator<Item = &'static str> {
    MANIFEST.lines().map(str::trim).skip_while(move |line| !line.starts_with(key)).skip(1)
}

fn list(key: &str) -> Vec<&'static str> {
    after(key).filter(|line| !line.starts_with('#')).map_while(|line| line.strip_prefix("- ")).collect()
}

fn value(lines: impl IntoIterator<Item = &'static str>, key: &str) -> &'static str {
    lines.into_iter().find_map(|line| line.trim().strip_prefix(key)).expect(key).trim()
}

pub(crate) struct Pod {
    pub address: SocketAddr,
    pub standalone: SocketAddr,
    pub http: SocketAddr,
    process: Option<Child>,
}

pub(crate) struct Pods {
    pub pods: Vec<Pod>,
    /// The number of pods in `--members` at later starts.
    pub replicas: usize,
    /// The members' password at later starts.
    pub password: &'static str,
    /// An address that is added to `--members` at later starts.
    pub other_member: Option<&'static str>,
    /// Whether later starts listen on the manifest's IP address, and not only on 127.0.0.1.
    pub keeps_wildcard: bool,
    directory: TempDir,
    tls: Option<Arc<ClientConfig>>,
}

impl Pods {
    /// Prepares the pods, and starts none.
    pub(crate) fn new(transport: Transport) -> Pods {
        let directory = tempfile::tempdir().expect("a directory");
        let tls = matches!(transport, Transport::Tls).then(|| {
            let authority = Authority::new();
            authority.issue(directory.path(), "127.0.0.1");
            authority.client_config()
        });
        let addresses = free_addresses(3 * MAX_PODS);
        let pods = addresses.chunks(3).map(|it| Pod { address: it[0], standalone: it[1], http: it[2], process: None });
        let replicas = value(MANIFEST.lines(), "replicas:").parse().expect("a number");
        Pods {
            pods: pods.collect(),
            replicas,
            password: PASSWORD,
            other_member: None,
            keeps_wildcard: false,
            directory,
            tls,
        }
    }

    /// Starts a cluster, and sets the key `first`.
    pub(crate) fn with_data(transport: Transport, replicas: usize) -> Pods {
        let mut pods = Pods::new(transport);
        pods.replicas = replicas;
        (0..replicas).for_each(|pod| pods.start(pod));
        pods.await_voters();
        assert_eq!(pods.submit(&["SET", "first", "kept"]), Value::ok());
        pods
    }

    pub(crate) fn data(&self, pod: usize) -> PathBuf {
        self.directory.path().join(format!("data-{pod}"))
    }

    /// The directory in which a pod has the files of its Secret.
    pub(crate) fn passwords(&self, pod: usize) -> PathBuf {
        self.directory.path().join(format!("passwords-{pod}"))
    }

    fn arguments(&self, pod: usize) -> Vec<String> {
        let name = |pod: usize| format!("leasekv-{pod}.default.svc:7001");
        let names = |count| (0..count).map(name).collect::<Vec<_>>().join(",");
        let listed = value(MANIFEST.lines(), "replicas:").parse().expect("a number");
        let members = names(self.replicas) + &self.other_member.map_or(String::new(), |it| format!(",{it}"));
        let Pod { address, standalone, http, .. } = self.pods[pod];
        let listen = |it: SocketAddr| if self.keeps_wildcard { format!("[::]:{}", it.port()) } else { it.to_string() };
        let adapt = |argument: &str| {
            let argument = argument
                .replace("$(POD_NAMESPACE)", "default")
                .replace("$(POD_NAME)", &format!("leasekv-{pod}"))
                .replace(&names(listed), &members)
                .replace("[::]:7001", &listen(address))
                .replace("[::]:6379", &listen(standalone))
                .replace("[::]:7080", &listen(http))
                .replace(value(MANIFEST.lines(), "mountPath:"), &self.data(pod).display().to_string())
                .replace(PASSWORDS_PATH, &self.passwords(pod).display().to_string());
            (0..MAX_PODS).fold(argument, |text, it| text.replace(&name(it), &self.pods[it].address.to_string()))
        };
        list("args:").into_iter().map(adapt).collect()
    }

    /// The command of a pod, with `action` before its options.
    pub(crate) fn command(&self, pod: usize, action: &[&str]) -> Command {
        assert_eq!(list("command:"), ["leasekv-server"]);
        let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        command.args(action).args(self.arguments(pod));
        fs::create_dir_all(self.passwords(pod)).expect("a directory");
        for (key, password) in [("members", self.password), ("second", ""), ("applications", STANDALONE_PASSWORD)] {
            fs::write(self.passwords(pod).join(key), password).expect("a file");
        }
        for file in ["cert", "key", "ca"].into_iter().filter(|_| self.tls.is_some()) {
            command.arg(format!("--tls-{file}")).arg(self.directory.path().join(file));
        }
        command
    }

    pub(crate) fn start(&mut self, pod: usize) {
        assert!(self.pods[pod].process.is_none(), "it runs");
        let log = File::options().create(true).append(true).open(self.directory.path().join(format!("{pod}.log")));
        let mut command = self.command(pod, &[]);
        command.args(cfg!(target_os = "linux").then_some("--end-with-parent")).stderr(log.expect("a file"));
        self.pods[pod].process = Some(command.spawn().expect("the server's program"));
    }

    pub(crate) fn log(&self, pod: usize) -> String {
        fs::read_to_string(self.directory.path().join(format!("{pod}.log"))).unwrap_or_default()
    }

    pub(crate) fn signal(&self, pod: usize, signal: Signal) {
        kill_process(Pid::from_child(self.pods[pod].process.as_ref().expect("it runs")), signal).expect("a child");
    }

    pub(crate) fn stop(&mut self, pod: usize, signal: Signal) -> ExitStatus {
        self.signal(pod, signal);
        let mut child = self.pods[pod].process.take().expect("it runs");
        wait_until("it ends", || child.try_wait().expect("a child"))
    }

    /// Kills a pod, and deletes its directory.
    pub(crate) fn lose(&mut self, pod: usize) {
        self.stop(pod, Signal::KILL);
        if self.data(pod).exists() {
            fs::remove_dir_all(self.data(pod)).expect("a directory");
        }
    }

    /// The response to one of the manifest's probes; empty if there is none.
    pub(crate) fn probe(&self, pod: usize, probe: &str) -> String {
        let mut response = String::new();
        if let Ok(mut socket) = TcpStream::connect(self.pods[pod].http) {
            let request = format!("GET {} HTTP/1.1\r\n\r\n", value(after(probe), "path:"));
            let _ = socket.write_all(request.as_bytes()).and_then(|()| socket.read_to_string(&mut response));
        }
        response
    }

    /// Waits until a pod is alive but not ready, and both its probe and its log give this reason.
    pub(crate) fn await_reason(&self, pod: usize, reason: &str) {
        wait_until(&format!("pod {pod} says {reason:?}"), || {
            let response = self.probe(pod, "readinessProbe:");
            (response.starts_with("HTTP/1.1 503") && response.contains(reason)).then_some(())
        });
        wait_until("it logs the reason", || self.log(pod).contains(reason).then_some(()));
        for probe in ["startupProbe:", "livenessProbe:"] {
            wait_until("it lives", || self.probe(pod, probe).starts_with("HTTP/1.1 200").then_some(()));
        }
    }

    /// A connection to the members' port, without the password.
    pub(crate) fn connect(&self, pod: usize) -> Option<Client> {
        Client::connect_with(self.pods[pod].address, self.tls.as_ref()).ok()
    }

    /// Sends a request to the members' port of one pod.
    fn try_submit(&self, pod: usize, words: &[&str]) -> Option<Value> {
        let mut client = self.connect(pod)?;
        client.try_submit(&["AUTH", PASSWORD]).ok()?;
        client.try_submit(words).ok().filter(|reply| !matches!(reply, Value::Error(_)))
    }

    /// Repeats a request until the leader answers it. Returns that pod and its reply.
    fn submit_to_leader(&self, words: &[&str]) -> (usize, Value) {
        let running = || (0..MAX_PODS).filter(|pod| self.pods[*pod].process.is_some());
        wait_until("the leader answers", || running().find_map(|pod| Some((pod, self.try_submit(pod, words)?))))
    }

    pub(crate) fn submit(&self, words: &[&str]) -> Value {
        self.submit_to_leader(words).1
    }

    pub(crate) fn leader(&self) -> usize {
        self.submit_to_leader(&["SET", "leader", "found"]).0
    }

    /// Sends a request to the applications' port of one pod.
    pub(crate) fn submit_as_application(&self, pod: usize, words: &[&str]) -> Value {
        wait_until("the applications' port answers", || {
            let mut client = Client::connect_with(self.pods[pod].standalone, self.tls.as_ref()).ok()?;
            assert_eq!(client.try_submit(&["AUTH", STANDALONE_PASSWORD]).ok()?, Value::ok());
            client.try_submit(words).ok()
        })
    }

    /// Waits until all listed pods are ready, and are the only members of one cluster. Returns their sorted IDs.
    pub(crate) fn await_voters(&self) -> Vec<u16> {
        wait_until("the pods are the voters", || {
            let is_ready = |pod| self.probe(pod, "readinessProbe:").starts_with("HTTP/1.1 200");
            (0..self.replicas).all(is_ready).then_some(())?;
            let list = self.submit(&["LEASEKV.MEMBER", "LIST"]).text();
            let rows: Vec<&str> = list.lines().skip(1).collect();
            let is_voter = |pod: &Pod| {
                let address = format!(" {} ", pod.address);
                rows.iter().any(|row| row.contains(&address) && row.ends_with("up to date") && !row.contains("learner"))
            };
            let is_complete = rows.len() == self.replicas && self.pods[..self.replicas].iter().all(is_voter);
            is_complete.then(|| rows.iter().map(|row| u16::from_str_radix(&row[..4], 16).expect("an ID")).collect())
        })
    }

    /// Like [`await_voters`](Self::await_voters), and checks that the key `first` has survived.
    pub(crate) fn assert_works(&self) -> Vec<u16> {
        let ids = self.await_voters();
        assert_eq!(self.submit(&["GET", "first"]), Value::bulk("kept"));
        ids
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        for pod in 0..MAX_PODS {
            if std::thread::panicking() {
                eprintln!("--- pod {pod}\n{}", self.log(pod));
            }
            if let Some(child) = &mut self.pods[pod].process {
                // The process may have ended already.
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}
