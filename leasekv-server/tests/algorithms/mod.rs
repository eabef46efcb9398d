//! Tests of certificates with algorithms that members cannot verify. OpenSSL makes them.

use std::fs;
use std::path::Path;

use libtest_mimic::Trial;
use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::child;
use crate::cluster::{Cluster, wait_until};
use crate::needs::{Need, trials};

pub(crate) fn trials() -> Vec<Trial> {
    trials!(
        Need::probe("openssl", child::command("openssl").arg("version")),
        [
            a_reload_refuses_an_unsupported_algorithm_in_plain_words,
            a_start_and_a_single_server_only_warn,
            the_advice_for_an_unusable_key_works,
            status_notes_an_unsupported_algorithm
        ]
    )
    .into()
}

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P384: &str = "ec -pkeyopt ec_paramgen_curve:P-384";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
const SIGNATURE: &str = "signed with an unsupported algorithm";
const ISSUER_KEY: &str = "has an unsupported type of key";

/// Writes `cert`, `key` and `ca`. `chain` has the key and the digest of each certificate, from the root to the member's.
/// Like a renewed one, the root has the name of its predecessor, which stays in `ca`.
fn issue(directory: &Path, chain: &[(&str, &str)]) {
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap_or_default();
    for (level, (key, digest)) in chain.iter().enumerate() {
        let mut line =
            format!("req -x509 -nodes -newkey {key} {digest} -subj /CN={level} -keyout {level}.key -out {level}.pem");
        if let Some(issuer) = level.checked_sub(1) {
            line += &format!(" -CA {issuer}.pem -CAkey {issuer}.key");
        }
        if level + 1 == chain.len() {
            line += " -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1";
        }
        let output = child::command("openssl").args(line.split_whitespace()).current_dir(directory).output();
        let output = output.expect("it runs");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
    let cert = (1..chain.len()).rev().map(|level| read(&format!("{level}.pem"))).collect();
    let first_root = read("ca").split_inclusive("-----END CERTIFICATE-----\n").next().unwrap_or_default().to_owned();
    for (name, text) in
        [("cert", cert), ("key", read(&format!("{}.key", chain.len() - 1))), ("ca", first_root + &read("0.pem"))]
    {
        fs::write(directory.join(name), text).expect("a file");
    }
}

/// Starts `count` members with the files in `directory`.
fn start(count: usize, directory: &Path) -> Cluster {
    let options = ["cert", "key", "ca"].map(|name| format!("--tls-{name}={}", directory.join(name).display()));
    let mut cluster = Cluster::launch(0, &options.each_ref().map(String::as_str), None);
    let addresses = free_addresses(count);
    cluster.set_members(if count > 1 { &addresses } else { &[] });
    for address in addresses {
        let position = cluster.add(address);
        cluster.spawn(position, &[]);
    }
    (0..count).for_each(|position| cluster.await_log(position, "] ready: "));
    cluster
}

/// Waits for a line with `text` behind the first `skipped` bytes of a log.
fn await_line(cluster: &Cluster, position: usize, skipped: usize, text: &str) -> String {
    wait_until(&format!("it logs {text:?}"), || {
        let log = cluster.log(position);
        log[skipped..].split_inclusive('\n').find(|line| line.contains(text) && line.ends_with('\n')).map(str::to_owned)
    })
}

/// Returns the line with the outcome.
fn reload(cluster: &Cluster) -> String {
    let before = cluster.log(0).len();
    cluster.signal(0, Signal::HUP);
    await_line(cluster, 0, before, "the TLS files")
}

fn a_reload_refuses_an_unsupported_algorithm_in_plain_words() {
    let directory = tempfile::tempdir().expect("a directory");
    issue(directory.path(), &[(P256, ""), (P256, "")]);
    let cluster = start(2, directory.path());
    let rows: [(&[(&str, &str)], &str); 15] = [
        (&[(P256, ""), (P256, "-sha512")], SIGNATURE),
        (&[(P256, ""), (P256, "-sha224")], SIGNATURE),
        (&[(P256, ""), (P256, "-sha512"), (P256, "")], SIGNATURE),
        (&[(P521, ""), (P256, "")], ISSUER_KEY),
        (&[(P521, "-sha512"), (P256, "-sha512")], ISSUER_KEY),
        (&[(P256, ""), (P521, ""), (P256, "")], ISSUER_KEY),
        (&[(P521, ""), (P256, ""), (P256, "")], ISSUER_KEY),
        (&[("rsa:1024", ""), (P256, "")], ISSUER_KEY),
        (&[("ed448", ""), (P256, "")], ISSUER_KEY),
        (&[(P256, ""), (P521, "")], "key: the key is damaged, or has an unsupported type"),
        (&[(P256, ""), ("rsa:1024", "")], "key: the key is damaged, or has an unsupported type"),
        // Nobody verifies a root's own signature.
        (&[(P256, "-sha512"), (P256, "")], "the certificate has changed"),
        (&[(P384, ""), (P256, "-sha384")], "the certificate has changed"),
        (&[("rsa:2048", ""), (P256, "-sha512")], "the certificate has changed"),
        (&[("ed25519", ""), ("ed25519", "")], "the certificate has changed"),
    ];
    for (chain, outcome) in rows {
        issue(directory.path(), chain);
        let line = reload(&cluster);
        assert!(line.contains(outcome) && !line.contains("0x"), "{chain:?}: {line}");
        assert_eq!(line.contains("keeping the previous ones"), !outcome.contains("changed"), "{chain:?}: {line}");
    }
}

fn the_advice_for_an_unusable_key_works() {
    let directory = tempfile::tempdir().expect("a directory");
    let openssl = |line: &str| {
        let output = child::command("openssl").args(line.split(' ')).current_dir(&directory).output();
        assert!(output.expect("it runs").status.success(), "{line}");
    };
    issue(directory.path(), &[(P256, ""), (P256, "")]);
    let cluster = start(1, directory.path());
    // Java's keytool exports such keys.
    openssl("ec -in key -no_public -out bare");
    openssl("pkcs8 -topk8 -nocrypt -in bare -out key");
    let line = reload(&cluster);
    let advice = &line[line.find("openssl ").expect("a command")..].trim_end()["openssl ".len()..];
    openssl(&advice.replace("KEY", "key").replace("COPY", "copy"));
    fs::rename(directory.path().join("copy"), directory.path().join("key")).expect("a file");
    assert!(reload(&cluster).contains("reloaded"));

    for (bits, outcome) in [(2560, "RSA with 2048, 3072 or 4096 bits"), (3072, "the certificate has changed")] {
        issue(directory.path(), &[(P256, ""), (&format!("rsa:{bits}"), "")]);
        assert!(reload(&cluster).contains(outcome), "{bits}");
    }
}

fn a_start_and_a_single_server_only_warn() {
    for (chain, reason) in [([(P256, ""), (P256, "-sha512")], SIGNATURE), ([(P521, ""), (P256, "")], ISSUER_KEY)] {
        let directory = tempfile::tempdir().expect("a directory");
        issue(directory.path(), &[(P256, ""), (P256, "")]);
        let [single, mut cluster] = [1, 2].map(|count| start(count, directory.path()));
        issue(directory.path(), &chain);
        assert!(reload(&single).contains("the certificate has changed"));
        await_line(&single, 0, 0, reason);

        (0..2).for_each(|position| cluster.kill(position));
        let before = cluster.log(0).len();
        (0..2).for_each(|position| cluster.spawn(position, &[]));
        assert!(await_line(&cluster, 0, before, "would refuse this certificate").contains(reason));
        await_line(&cluster, 0, before, "invalid peer certificate");
        let log = cluster.log(0);
        assert!(
            !log.contains("0x") && !log.contains("Context") && !log.contains("not signed by an authority"),
            "{log}"
        );
    }
}

/// The note comes from `certificate_unsupported` in `INFO`. To get that far, `status` trusts the intermediate authority.
fn status_notes_an_unsupported_algorithm() {
    let directory = tempfile::tempdir().expect("a directory");
    issue(directory.path(), &[(P256, ""), (P256, ""), (P256, "")]);
    let mut cluster = start(2, directory.path());
    let status = |cluster: &Cluster| {
        let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        command.args(["status", "--at", &cluster.address(0).to_string(), "--tls-ca"]);
        let output = command.arg(directory.path().join("1.pem")).output().expect("it runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let report = wait_until("it is healthy", || Some(status(&cluster)).filter(|it| it.contains("\nhealthy")));
    assert!(!report.contains("unsupported"), "{report}");

    issue(directory.path(), &[(P521, ""), (P256, ""), (P256, "")]);
    (0..2).for_each(|position| cluster.kill(position));
    (0..2).for_each(|position| cluster.spawn(position, &[]));
    let notes = [1, 2].map(|id| {
        format!("note: the certificate of member 000{id} or one of its issuers has an unsupported algorithm")
    });
    let has_notes = |report: &String| notes.iter().all(|note| report.contains(note));
    let report = wait_until("it has a note for each member", || Some(status(&cluster)).filter(has_notes));
    assert!(!report.contains("not signed by an authority"), "{report}");
}
