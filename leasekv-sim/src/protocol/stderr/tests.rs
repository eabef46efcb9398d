use super::*;

/// What is kept of `text`, if a replica prints it.
fn kept(text: &str) -> Vec<String> {
    let mut tail = Tail::default();
    text.lines().for_each(|line| tail.push(line.to_owned()));
    tail.lines()
}

fn error_in(text: &str) -> String {
    error_line(&kept(text)).unwrap_or_default()
}

/// In `crashes.txt`, a line with `>>>` has the expected error, and the lines after it have a runtime's output.
#[test]
fn the_error_is_found_in_the_output_of_each_runtime() {
    let log = "Error: no leader yet\nsent a heartbeat\n".repeat(50);
    for case in include_str!("crashes.txt").split(">>> ").skip(1) {
        let (expected, output) = case.split_once('\n').unwrap();
        assert_eq!(error_in(output), expected);
        assert_eq!(error_in(&format!("{log}{output}")), expected);
    }
}

#[test]
fn an_error_outlasts_a_long_stack_trace() {
    let java = ("Exception in thread \"main\" java.lang.StackOverflowError", "\tat A.f(A.java:1)\n");
    let go = ("fatal error: concurrent map writes", "\ngoroutine 7 [select]:\nmain.tick()\n\t/app/raft.go:9 +0x1d\n");
    for (error, frame) in [java, go] {
        for frames in (1..80).chain([1024]) {
            let text = format!("started\n{error}\n{}", frame.repeat(frames));
            assert_eq!(error_in(&text), error, "{frames} frames");
            assert!(kept(&text).len() <= FIRST_LINES + 1 + LAST_LINES);
        }
    }
    let lines = kept(&format!("{}\n{}", java.0, java.1.repeat(1024)));
    assert_eq!(lines[FIRST_LINES], "    ... 955 more, not kept");
}

#[test]
fn an_error_that_the_replica_survived_is_not_blamed() {
    let caught = "java.io.IOException: try again\n\tat A.send(A.java:4)\n";
    let text = format!("{caught}{}giving up\n", "sent a heartbeat\n".repeat(100));
    assert_eq!(error_in(&text), "giving up");
    assert_eq!(kept(&text).len(), LAST_LINES);
    assert_eq!(error_in(&format!("{caught}FATAL: my log is gone\n")), "FATAL: my log is gone");
}

#[test]
fn without_a_known_error_the_last_line_counts() {
    assert_eq!(error_in("started\n2024/03/01 12:00:00 bad port\nexit status 1\n\n"), "2024/03/01 12:00:00 bad port");
    assert_eq!(error_in("ééééé\n"), "ééééé");
    assert_eq!(error_line(&kept("\n \n")), None);
}
