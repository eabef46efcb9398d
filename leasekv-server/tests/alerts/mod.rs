//! Tests of the alerts in `packaging/helm/leasekv/alerts.yml`, on the metrics of real servers that have the faults.

mod prometheus;

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use libtest_mimic::Trial;
use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::client::{Value, request};
use crate::cluster::{Cluster, wait_until};
use crate::needs::{Need, trials};
use crate::proxy::Proxy;
use crate::stalls::Stalls;
use prometheus::{Scrape, assert_alerts, rules};

pub(crate) fn trials() -> Vec<Trial> {
    let with_promtool = trials!(
        prometheus::need(),
        [
            a_cluster_has_no_alert_until_it_has_elections_and_loses_members,
            two_leaders_have_an_alert,
            slow_syncs_and_hanging_ones_have_alerts,
            repeated_slow_commits_have_an_alert_and_single_ones_have_none,
            a_changed_bit_and_a_narrow_link_have_alerts,
            limits_and_forgotten_options_have_alerts,
            a_certificate_and_a_disk_low_on_space_have_alerts,
            members_with_different_users_have_an_alert,
            a_failed_reload_and_an_unread_log_have_alerts,
        ]
    );
    with_promtool.into_iter().chain(trials!(Need::NOTHING, [each_alert_has_a_test])).collect()
}

fn each_alert_has_a_test() {
    let names = rules().lines().filter_map(|line| line.trim().strip_prefix("- alert: ")?.split(' ').next());
    let (tested, untested): (Vec<_>, Vec<_>) =
        names.partition(|name| include_str!("mod.rs").contains(&format!("\"{name}\"")));
    assert!(!tested.is_empty() && untested.is_empty(), "{untested:?}");
}

/// Servers with `--http`.
struct Watched {
    cluster: Cluster,
    http: Vec<SocketAddr>,
}

impl Watched {
    /// Starts `count` members in a `cluster` that has none yet, and waits until they are ready.
    fn start(mut cluster: Cluster, count: usize) -> Watched {
        let addresses = free_addresses(count);
        cluster.set_members(if count > 1 { &addresses } else { &[] });
        let mut watched = Watched { cluster, http: Vec::new() };
        for address in addresses {
            watched.add(address, &[]);
        }
        // A founder resets its connections when it becomes a member.
        if count > 1 {
            (0..count).for_each(|position| watched.cluster.await_log(position, "listening on"));
        }
        watched.scrape_when("all are ready", |all| all.iter().all(|it| it.value("leasekv_ready") > 0.0));
        watched
    }

    fn add(&mut self, address: SocketAddr, options: &[&str]) {
        let (position, http) = (self.cluster.add(address), free_addresses(1)[0]);
        self.cluster.restart_with(position, &[&["--http", &http.to_string()], options].concat());
        self.http.push(http);
    }

    fn scrape(&self) -> Vec<Scrape> {
        self.http.iter().copied().map(Scrape::of).collect()
    }

    fn scrape_when(&self, what: &str, is_so: impl Fn(&[Scrape]) -> bool) -> Vec<Scrape> {
        wait_until(what, || {
            // Scrapes take processor time from other tests.
            std::thread::sleep(Duration::from_millis(100));
            Some(self.scrape()).filter(|all| is_so(all))
        })
    }

    /// Waits until a metric is above `bound` at some member.
    fn scrape_above(&self, metric: &str, bound: f64) -> Vec<Scrape> {
        self.scrape_when(metric, |all| all.iter().any(|it| it.value(metric) > bound))
    }
}

fn a_cluster_has_no_alert_until_it_has_elections_and_loses_members() {
    let mut watched = Watched::start(Cluster::launch(0, &[], None), 3);
    let healthy = watched.scrape_when("the cluster has settled", |all| {
        all.iter().all(|it| {
            it.value("leasekv_log_version") >= it.value("leasekv_latest_log_version")
                && it.value("leasekv_links") >= 2.0
                && it.value("leasekv_ready") > it.value("leasekv_writes_unsynced")
        })
    });
    assert_alerts(rules(), &healthy, &healthy, &[]);

    // All of these elections fall between two scrapes.
    for id in [1, 2, 3, 1, 2] {
        watched.cluster.run_member(&format!("transfer {id}"));
    }
    let leader = watched.cluster.leader();
    watched.cluster.kill((leader + 1) % 3);
    watched.cluster.submit_with_retries(&["SET", "a", "1"]);
    let lagging = watched.scrape_above("leasekv_follower_lag_seconds", 10.0);
    let expected = ["LeasekvFrequentElections", "LeasekvDown", "LeasekvLinkMissing", "LeasekvFollowerLags"];
    assert_alerts(rules(), &healthy, &lagging, &expected);

    watched.cluster.kill((leader + 2) % 3);
    let alone = watched.scrape_when("it is cut off", |all| all[leader].value("leasekv_leader_known") < 1.0);
    assert_alerts(rules(), &healthy, &alone, &["LeasekvCutOff", "LeasekvNotReady"]);
}

fn two_leaders_have_an_alert() {
    let mut watched = Watched::start(Cluster::launch(0, &[], None), 1);
    watched.add(free_addresses(1)[0], &[]);
    let split = watched.scrape_when("both lead", |all| all.iter().all(|it| it.value("leasekv_leader") > 0.0));
    assert_alerts(rules(), &split, &split, &["LeasekvSplitBrain"]);
}

fn slow_syncs_and_hanging_ones_have_alerts() {
    let (stalls, mut cluster) = (Stalls::build(), Cluster::launch(0, &[], None));
    cluster.set_shell_prelude(&stalls.prelude());
    let watched = Watched::start(cluster, 1);
    let mut client = watched.cluster.client(0);
    let healthy = watched.scrape();
    stalls.slow_syncs();
    assert_eq!(client.submit(&["SET", "a", "1"]), Value::ok());
    assert_alerts(rules(), &healthy, &watched.scrape(), &["LeasekvSyncsSlow"]);

    stalls.hang_syncs();
    client.send(&request(&["SET", "a", "2"])).expect("it is open");
    let hanging = watched.scrape_above("leasekv_sync_wait_seconds", 5.0);
    // Each of the two signs is enough. Earlier releases have only the second.
    for lacking in ["leasekv_writes_unsynced", "leasekv_sync_wait_seconds"] {
        let mut hanging = hanging.clone();
        hanging[0].0.remove(lacking).expect(lacking);
        assert_alerts(rules(), &hanging, &hanging, &["LeasekvSyncsHang"]);
    }
}

fn repeated_slow_commits_have_an_alert_and_single_ones_have_none() {
    let (stalls, mut cluster) = (Stalls::build(), Cluster::launch(0, &[], None));
    cluster.set_shell_prelude(&stalls.prelude());
    let watched = Watched::start(cluster, 1);
    let mut client = watched.cluster.client(0);
    assert_eq!(client.submit(&["SET", "a", "1"]), Value::ok());
    // A single server with a slow disk has other alerts, too.
    let mut healthy = watched.scrape();
    healthy[0].0.retain(|name, _| name.starts_with("leasekv_commit"));
    // A commit during a long turn is not counted.
    let mut after_slow_commits = |count: f64| {
        const COUNTER: &str = "leasekv_commits_slow_total";
        let total = healthy[0].value(COUNTER) + count;
        wait_until("the slow commits are counted", || {
            stalls.hang_syncs();
            client.send(&request(&["SET", "a", "2"])).expect("it is open");
            watched.scrape_above("leasekv_commit_wait_seconds", 1.0);
            stalls.release_syncs();
            assert_eq!(client.read().expect("a reply"), Value::ok());
            (watched.scrape()[0].value(COUNTER) >= total).then_some(())
        });
        let mut after = healthy.clone();
        after[0].0.insert(COUNTER.to_owned(), total);
        after
    };
    assert_alerts(rules(), &healthy, &after_slow_commits(1.0), &[]);
    assert_alerts(rules(), &healthy, &after_slow_commits(3.0), &["LeasekvCommitsSlow"]);
}

fn a_changed_bit_and_a_narrow_link_have_alerts() {
    let mut watched = Watched { cluster: Cluster::launch(0, &[], None), http: Vec::new() };
    let addresses = free_addresses(2);
    let proxies: Vec<Proxy> = addresses.iter().copied().map(Proxy::start).collect();
    watched.cluster.set_peers(&[proxies[0].address, proxies[1].address]);
    addresses.into_iter().for_each(|address| watched.add(address, &[]));
    let before =
        watched.scrape_when("all are ready", |all| all.iter().all(|scrape| scrape.value("leasekv_ready") > 0.0));
    let leader = watched.cluster.leader();
    let mut client = watched.cluster.client(leader);
    proxies[1 - leader].damage("amount=1");
    client.submit(&["SET", "order", "amount=1"]);
    proxies[1 - leader].throttle(150_000);
    client.send(&request(&["SET", "long", &"x".repeat(8_000_000)])).expect("it is read");
    let after = watched.scrape_above("leasekv_commit_wait_seconds", 1.0);
    assert_alerts(rules(), &before, &after, &["LeasekvFramesDamaged", "LeasekvCommitsSlow"]);
}

fn limits_and_forgotten_options_have_alerts() {
    let options = ["--max-memory", "1mb", "--max-clients", "10"];
    let mut watched = Watched::start(Cluster::launch(0, &options, None), 1);
    watched.add(free_addresses(1)[0], &["--join", &watched.cluster.address(0).to_string()]);
    let before = watched.scrape();
    assert_eq!(watched.cluster.submit_with_retries(&["SET", "large", &"x".repeat(1_000_000)]), Value::ok());
    let mut clients = Vec::new();
    wait_until("a client is refused", || {
        let mut client = watched.cluster.client(0);
        let reply = client.submit(&["GET", "none"]);
        clients.push(client);
        (reply != Value::Null).then_some(())
    });
    let expected = [
        "LeasekvMemoryFills",
        "LeasekvProcessLarge",
        "LeasekvClientsFill",
        "LeasekvClientsRefused",
        "LeasekvLearner",
        "LeasekvTooFewVoters",
    ];
    // The manual tells its reader to adapt this size.
    assert_alerts(&rules().replace("6.4e9", "1e6"), &before, &watched.scrape(), &expected);
}

fn a_certificate_and_a_disk_low_on_space_have_alerts() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    authority.issue_with(directory.path(), "127.0.0.1", |it| it.not_after = tomorrow.into());
    let [cert, key] = ["cert", "key"].map(|name| directory.path().join(name).display().to_string());
    let options = ["--tls-cert", &cert, "--tls-key", &key, "--disk-reserve", "1000000gb", "--hold-version"];
    let watched = Watched::start(Cluster::launch(0, &options, Some(authority.client_config())), 1);
    let short = watched.scrape_above("leasekv_disk_short", 0.0);
    let expected = ["LeasekvCertificateExpires", "LeasekvDiskFills", "LeasekvDiskShort", "LeasekvUpdateUnfinished"];
    assert_alerts(rules(), &short, &short, &expected);
}

fn a_failed_reload_and_an_unread_log_have_alerts() {
    let directory = tempfile::tempdir().expect("a directory");
    // Each failed reload logs this long path.
    let file = format!("{}/{}password", directory.path().display(), "./".repeat(1_500));
    fs::write(&file, "secret").expect("a file");
    let (mut cluster, pipe) = (Cluster::launch(0, &["--password-file", &file], None), directory.path().join("log"));
    cluster.set_shell_prelude(&format!("mkfifo {pipe:?}; exec 2<>{pipe:?}; "));
    let watched = Watched::start(cluster, 1);
    let before = watched.scrape();
    fs::remove_file(&file).expect("a file");
    let after = wait_until("lines are dropped", || {
        watched.cluster.signal(0, Signal::HUP);
        Some(watched.scrape()).filter(|all| all[0].value("leasekv_log_lines_dropped_total") > 0.0)
    });
    assert_alerts(rules(), &before, &after, &["LeasekvReloadFailed", "LeasekvLogUnread"]);
}

fn members_with_different_users_have_an_alert() {
    let directory = tempfile::tempdir().expect("a directory");
    let [users, password] = ["users", "password"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&users, "user default off").and_then(|()| fs::write(&password, "secret")).expect("files");
    let watched = Watched::start(Cluster::launch(0, &["--users-file", &users, "--password-file", &password], None), 3);
    let before = watched.scrape_when("all have switched", |all| {
        all.iter().all(|it| it.value("leasekv_links") > 1.0 && it.value("leasekv_log_version") > 1.0)
    });
    assert_alerts(rules(), &before, &before, &[]);
    fs::write(&users, "user default on ~* +get").expect("a file");
    watched.cluster.signal(0, Signal::HUP);
    watched.cluster.await_log(0, "SIGHUP: users");
    let after = watched.scrape();
    assert_alerts(rules(), &after, &after, &["LeasekvUsersDiffer"]);
}
