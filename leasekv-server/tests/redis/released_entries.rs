//! Restores a backup with entries that `XNACK` has released into Valkey, which lacks that command.

use super::releases::Release;
use super::server::Redis;
use crate::client::{Client, Value};
use crate::cluster::Cluster;

pub(super) fn restore() {
    let (source, valkey) = (Cluster::start(1, &[]), Redis::start_release(Release::VALKEY_9));
    for line in [
        "XADD jobs 1 a b",
        "XADD jobs 2 a b",
        "XADD jobs 3 a b",
        "XGROUP CREATE jobs manned 0",
        "XGROUP CREATE jobs unmanned $",
        "XREADGROUP GROUP manned ann STREAMS jobs >",
        "XNACK jobs manned FAIL IDS 2 3 1",
        "XNACK jobs unmanned FAIL IDS 1 2 RETRYCOUNT 7 FORCE",
    ] {
        assert!(!matches!(source.client(0).submit_line(line), Value::Error(_)), "{line}");
    }
    let replies = String::from_utf8(valkey.answers(&source.dump(0))).expect("text");
    let errors = Vec::from_iter(replies.lines().filter(|line| line.starts_with('-')));
    assert!(errors.len() == 3 && errors.iter().all(|error| error.contains("'XNACK'")), "{errors:?}");

    let mut client = Client::connect(valkey.address()).expect("it listens");
    for (group, expected) in [("manned", &["1-0 ann 1", "3-0 ann 1"][..]), ("unmanned", &["2-0 leasekv-released 7"])] {
        let idle = client.submit_line(&format!("XPENDING jobs {group} IDLE 3600000 - + 9")).into_list();
        let idle = idle.into_iter().map(|entry| match &entry.into_list()[..] {
            [id, consumer, _, Value::Integer(count)] => format!("{} {} {count}", id.text(), consumer.text()),
            other => panic!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(idle), expected);
        let claimed = client.submit_line(&format!("XAUTOCLAIM jobs {group} bob 3600000 0")).into_list().remove(1);
        assert_eq!(claimed.into_list().len(), expected.len());
    }
}
