//! Tests of renewing certificates and passwords while a cluster works.

use std::time::SystemTime;

use rcgen::date_time_ymd;
use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::cluster::Cluster;
use crate::places::metric;

#[test]
fn a_metric_has_the_time_until_the_certificate_in_use_expires() {
    let (authority, directory) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    let issue =
        |year| authority.issue_with(directory.path(), "127.0.0.1", |it| it.not_after = date_time_ymd(year, 1, 1));
    let [cert, key, ca] = ["cert", "key", "ca"].map(|name| directory.path().join(name).display().to_string());
    let address = free_addresses(1)[0];
    let assert_expiry = |year| {
        let now = || SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs() as f64;
        let (before, left, after) = (now(), metric(address, "leasekv_certificate_expiry_seconds"), now());
        assert!((before..=after).contains(&(date_time_ymd(year, 1, 1).unix_timestamp() as f64 - left)), "{left}");
    };
    issue(2090);
    let options = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca, "--http", &address.to_string()];
    let cluster = Cluster::start_with(1, &options, Some(authority.client_config()));
    issue(2091);
    assert_expiry(2090);
    cluster.signal(0, Signal::HUP);
    cluster.await_log(0, "reloaded the TLS files");
    assert_expiry(2091);
}
