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
    assert_eq!(error_in("a.py:3: DeprecationWarning: old\n  call(old)\n"), "a.py:3: DeprecationWarning: old");
    assert_eq!(error_in("ééééé\n"), "ééééé");
    assert_eq!(error_line(&kept("\n \n")), None);
}

fn location_in(text: &str) -> String {
    location(&kept(text)).map_or_else(|| "-".to_owned(), |it| format!("{}:{}", it.file, it.line))
}

/// `-` is a case without a place in the program, or one whose error names it.
#[test]
fn the_location_is_found_in_the_output_of_each_runtime() {
    let cases = include_str!("crashes.txt").split(">>> ").skip(1);
    let locations: Vec<String> = cases.map(|case| location_in(case.split_once('\n').unwrap().1)).collect();
    let expected = "a.js:1 - c.js:1 d.js:1 f.js:1 g.js:1 A.java:1 - - - - - - - - - - s.py:1 - - - raft.go:41 -";
    assert_eq!(locations.join(" "), expected);
}

#[test]
fn the_location_is_the_innermost_one_outside_of_libraries() {
    let python = r#"Traceback (most recent call last):
  File "/my app/3700kvstore", line 90, in <module>
    run()
  File "/my app/raft/net.py", line 14, in read
    return json.loads(data)
  File "/usr/lib/python3.11/json/__init__.py", line 346, in loads
json.decoder.JSONDecodeError: Extra data: line 1 column 3 (char 2)"#;
    assert_eq!(location_in(python), "net.py:14");
    let go = "panic: bad\n\nencoding/json.f()\n\t/usr/local/go/src/encoding/json/a.go:7 +0x1\nmain.f()\n\t/app/raft.go:9 +0x1";
    assert_eq!(location_in(go), "raft.go:9");
    let node = "Error: send to 127.0.0.1:80\n    at send (node:dgram:6:1)\n    at tick (/app/4730kvstore:12:5)";
    assert_eq!(location_in(node), "4730kvstore:12");
    assert_eq!(location_in("Unhandled exception. System.Exception: no\n   at R.F() in /app/R.cs:line 7"), "R.cs:7");
}

#[test]
fn any_lines_of_any_crashes_can_be_read_together() {
    let lines: Vec<&str> =
        include_str!("crashes.txt").lines().chain([STDOUT, "é:1", ":", "  at :99999999999"]).collect();
    for step in 1..300 {
        let mixed: Vec<String> = (0..12).map(|at| lines[(at * at + 7) * step % lines.len()].to_owned()).collect();
        error_line(&mixed);
        assert!(location(&mixed).is_none_or(|it| mixed.iter().any(|line| line.contains(it.file))));
    }
}

#[test]
fn stdout_is_kept_unless_stderr_has_a_stack_trace() {
    let mut tail = Tail::default();
    (0..100).for_each(|number| tail.push_stdout(number.to_string()));
    tail.push("started".to_owned());
    let lines = tail.lines();
    let (stderr, stdout) = split(&lines);
    assert_eq!((stderr.len(), stdout.len(), stdout.last().unwrap().as_str()), (1, LAST_STDOUT_LINES, "99"));
    assert_eq!(error_line(&lines).unwrap(), "started");
    ["  File \"a.py\", line 1", "KeyError: 1"].into_iter().for_each(|line| tail.push(line.to_owned()));
    assert_eq!(tail.lines().len(), 3);
}
