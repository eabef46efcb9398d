//! An operator's routine under a busy queue.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use rustix::process::Signal;
use rustls::ClientConfig;

use crate::backup::dump_at::{PROGRAM, command};
use crate::certificates::Authority;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::operator::run_with_status;

const WORKERS: usize = 12;
const PRODUCERS: usize = 3;

struct Queue {
    tls: Arc<ClientConfig>,
    /// The user and the password for new connections.
    login: Mutex<[&'static str; 2]>,
    logins: AtomicUsize,
    /// The jobs are the numbers below this.
    pushed: AtomicUsize,
    done: Mutex<Vec<usize>>,
    is_ending: AtomicBool,
}

impl Queue {
    /// Repeats a request until it is answered.
    fn submit(&self, client: &mut Option<Client>, address: SocketAddr, words: &[&str]) -> Value {
        let connect = || {
            let [user, password] = *self.login.lock().expect("no panic");
            let mut client = Client::connect_with(address, Some(&self.tls)).ok()?;
            client.try_submit(&["AUTH", user, password]).ok().filter(|reply| *reply == Value::ok())?;
            self.logins.fetch_add(1, SeqCst);
            Some(client)
        };
        wait_until("a request is answered", || {
            let mut connected = client.take().or_else(connect)?;
            connected.try_submit(words).ok().inspect(|_| *client = Some(connected))
        })
    }

    fn produce(&self, address: SocketAddr) {
        let mut client = None;
        while !self.is_ending.load(SeqCst) {
            let job = self.pushed.fetch_add(1, SeqCst).to_string();
            let reply = self.submit(&mut client, address, &["ONCE", &job, "LPUSH", "jobs", &job]);
            assert!(matches!(reply, Value::Integer(_)), "{reply:?}");
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Takes jobs until it gets one that is no number.
    fn work(&self, address: SocketAddr) {
        let mut client = None;
        loop {
            let reply = self.submit(&mut client, address, &["BRPOP", "jobs", "0"]);
            let Value::List(popped) = reply else { panic!("{reply:?}") };
            let Ok(job) = popped[1].text().parse() else { return };
            self.done.lock().expect("no panic").push(job);
        }
    }

    fn await_progress(&self) {
        let count = || self.done.lock().expect("no panic").len();
        let before = count();
        wait_until("more jobs are done", || (count() > before + WORKERS).then_some(()));
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn no_job_is_lost_or_doubled() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).expect("a file");
    let write_user = |rules: &str| write("users", &format!("user default off\nuser {rules} on ~jobs +@all"));
    authority.issue(directory.path(), "127.0.0.1");
    write_user("app >old");
    [("first", "old"), ("second", ""), ("standalone", "one")].into_iter().for_each(|(name, text)| write(name, text));
    let in_directory = |options: &str| options.replace('@', &format!("{}/", directory.path().display()));
    let of_tools = in_directory("--tls-ca @ca --password-file @first");
    let options = in_directory(
        "--tls-cert @cert --tls-key @key --users-file @users --second-password-file @second --standalone-password-file @standalone",
    );
    let options: Vec<&str> = options.split(' ').chain(of_tools.split(' ')).chain([STANDALONE]).collect();
    let mut cluster = Cluster::start_with(3, &options, Some(authority.client_config()));
    (0..3).for_each(|position| cluster.await_latest_format(position));

    let queue = Arc::new(Queue {
        tls: authority.client_config(),
        login: Mutex::new(["app", "old"]),
        logins: AtomicUsize::new(0),
        pushed: AtomicUsize::new(0),
        done: Mutex::default(),
        is_ending: AtomicBool::new(false),
    });
    let spawn = |count: usize, run: fn(&Queue, SocketAddr)| {
        let starts = (0..count).map(|number| (Arc::clone(&queue), cluster.standalone_address(number % 3)));
        Vec::from_iter(starts.map(|(queue, address)| thread::spawn(move || run(&queue, address))))
    };
    let (workers, producers) = (spawn(WORKERS, Queue::work), spawn(PRODUCERS, Queue::produce));
    wait_until("all have logged in", || (queue.logins.load(SeqCst) >= WORKERS + PRODUCERS).then_some(()));

    // Each of the four groups of files logs a line.
    let reload = || {
        for position in 0..3 {
            let lines = || cluster.log(position).matches("SIGHUP: ").count();
            let before = lines();
            cluster.signal(position, Signal::HUP);
            wait_until("it has reloaded", || (lines() >= before + 4).then_some(()));
            queue.await_progress();
        }
    };
    for rules in ["app >old ~more:*", "app >old"].repeat(3).into_iter().chain(["app >old >new"]) {
        write_user(rules);
        reload();
    }
    *queue.login.lock().expect("no panic") = ["app", "new"];
    write_user("app >new");
    write("standalone", "two");
    authority.issue(directory.path(), "127.0.0.1");
    for (first, second) in [("old", "new"), ("new", "old"), ("new", "")] {
        write("first", first);
        write("second", second);
        reload();
    }
    cluster.run_member(&format!("transfer {of_tools}"));
    run_with_status(&mut command(PROGRAM, &format!("--dump --at {} {of_tools}", cluster.running_addresses())), 0);
    cluster.run_member(&format!("verify {of_tools}"));
    let logins = queue.logins.load(SeqCst);

    // Another user has other tokens, so a push whose reply is lost would run twice.
    *queue.login.lock().expect("no panic") = ["successor", "new"];
    write_user("successor >new");
    reload();
    for position in 0..3 {
        assert!(cluster.terminate(position).success());
        cluster.restart(position);
        cluster.standalone_client(position);
        queue.await_progress();
    }

    queue.is_ending.store(true, SeqCst);
    producers.into_iter().for_each(|producer| producer.join().expect("no panic"));
    queue.submit(&mut None, cluster.standalone_address(0), &[&["LPUSH", "jobs"][..], &["end"; WORKERS]].concat());
    workers.into_iter().for_each(|worker| worker.join().expect("no panic"));
    let mut counts = vec![0; queue.pushed.load(SeqCst)];
    queue.done.lock().expect("no panic").iter().for_each(|job| counts[*job] += 1);
    let lost = counts.iter().filter(|count| **count == 0).count();
    let doubled = counts.iter().filter(|count| **count > 1).count();
    assert_eq!((lost, doubled), (0, 0), "lost and doubled, of {} jobs", counts.len());
    assert_eq!(logins, WORKERS + PRODUCERS, "connections stay while their user and their member do");
    for change in [
        "users: 2; nothing has changed;",
        "users: 2; app has other rights;",
        "users: 2; app has a new password;",
        "users: 2; app has lost a password;",
        "users: 2; app is removed, successor is new;",
        "--listen: 1; nothing has changed\n",
        "--listen: 2; a password is new\n",
        "--listen: 2; the first password has changed\n",
        "--listen: 1; a password is removed\n",
        "--listen-standalone: 1; nothing has changed\n",
        "--listen-standalone: 1; a password is new, a password is removed",
        "new connections; nothing has changed\n",
        "new connections; the certificate has changed\n",
    ] {
        assert!(cluster.log(0).contains(change), "{change}");
    }
}
