//! Lets `promtool` evaluate the alerts on pages of `/metrics`, with Prometheus' default intervals of a minute.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::json;

use crate::child;
use crate::needs::Need;

/// Where `.ci/install` puts it.
const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/prometheus/usr/bin/promtool");
/// The minutes before and after a change. They exceed the longest range and the longest `for` of an alert.
const MINUTES: [u32; 2] = [17, 63];

pub(super) fn need() -> Need {
    Need::probe("promtool", child::command(PROGRAM).arg("--version"))
}

pub(super) fn rules() -> &'static str {
    include_str!("../../packaging/helm/leasekv/alerts.yml")
}

/// The samples of one member, by their name and labels.
#[derive(Clone, Debug)]
pub(super) struct Scrape(pub(super) BTreeMap<String, f64>);

impl Scrape {
    /// Gets `/metrics`, and adds `up` as Prometheus does.
    pub(super) fn of(address: SocketAddr) -> Scrape {
        let mut response = String::new();
        if let Ok(mut socket) = TcpStream::connect(address) {
            socket.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").expect("it is open");
            socket.read_to_string(&mut response).expect("a text");
        }
        let page = response.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("HTTP/1.1 200"));
        let lines = page.iter().flat_map(|(_, page)| page.lines()).filter(|line| !line.starts_with('#'));
        let samples = lines.map(|line| line.rsplit_once(' ').expect(line));
        let samples = samples.map(|(name, value)| (name.to_owned(), value.parse().expect(value)));
        Scrape(samples.chain([("up".to_owned(), f64::from(u8::from(page.is_some())))]).collect())
    }

    /// The largest value of a metric, whatever its labels; 0 if there is none.
    pub(super) fn value(&self, metric: &str) -> f64 {
        let samples = self.0.iter().filter(|(series, _)| series.split('{').next() == Some(metric));
        samples.map(|(_, value)| *value).fold(0.0, f64::max)
    }
}

/// Asserts that all `expected` alerts fire if the members change from `before` to `after`, and stay so: gauges keep
/// their values, and counters grow by the same amount each minute. If none is expected, none may fire.
#[track_caller]
pub(super) fn assert_alerts(rules: &str, before: &[Scrape], after: &[Scrape], expected: &[&str]) {
    let mut input = Vec::new();
    for (member, (before, after)) in before.iter().zip(after).enumerate() {
        for series in before.0.keys().chain(after.0.keys().filter(|it| !before.0.contains_key(*it))) {
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let (old, new) = (before.0.get(series).copied(), after.0.get(series).copied());
            let is_counter = ["_total", "_bucket", "_count", "_sum"].iter().any(|it| name.ends_with(it));
            let growth = old.zip(new).filter(|_| is_counter).map_or(0.0, |(old, new)| new - old);
            let later = (0..MINUTES[1]).map(|minute| new.map(|it| it + growth * f64::from(minute)));
            // Scrapes fall between evaluations, so a range of one minute has a single sample.
            let values = (0..MINUTES[0]).map(|_| old).chain(later);
            let values = values.map(|value| value.map_or("_ stale ".to_owned(), |it| format!("_ {it} ")));
            let series = format!("{name}{{job=\"leasekv\",instance=\"{member}\",{labels}");
            input.push(json!({"series": series, "values": values.collect::<String>().trim_end()}));
        }
    }
    let names = if expected.is_empty() { ".+".to_owned() } else { expected.join("|") };
    let firing = format!("ALERTS{{alertstate=\"firing\",alertname=~\"{names}\"}}");
    let samples = expected.iter().map(|name| json!({"labels": format!("{{alertname=\"{name}\"}}"), "value": 1}));
    let check = json!({
        "expr": format!("group by (alertname) (count_over_time({firing}[1d]))"),
        "eval_time": format!("{}m", MINUTES[0] + MINUTES[1]),
        "exp_samples": samples.collect::<Vec<_>>(),
    });
    let test = json!({
        "rule_files": ["rules.yaml"],
        "evaluation_interval": "1m",
        "tests": [{"interval": "30s", "input_series": input, "promql_expr_test": [check]}],
    });
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("rules.yaml"), rules).expect("a file");
    fs::write(directory.path().join("test.json"), test.to_string()).expect("a file");
    let output = child::command(PROGRAM).args(["test", "rules", "test.json"]).current_dir(&directory).output();
    let output = output.expect("promtool");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
