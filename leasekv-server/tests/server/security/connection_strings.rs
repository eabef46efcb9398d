//! No error repeats a connection string, wherever it is given.

use std::fs;

use leasekv_server::server::config::options::SERVER_OPTIONS;

use crate::child;

const STRINGS: [&str; 4] = [
    "127.0.0.1:6379,password=HUNTER2,ssl=False",
    "localhost,Password=a@HUNTER2",
    "localhost:6379:HUNTER2",
    "redis-cli -h localhost -a HUNTER2",
];

/// `X` stands for the connection string.
const TOOLS: &str = "X,--X,--insecure X,--insecure=X,--config X,--check-backup X,--dump --at X,--dump --timeout X,\
    --dump --data . --until X,--list-writes --data . --since X,--dump --skip-entry X,status X,status --at X,\
    status --config X,member X,member add X,member remove X,member replace 1 X,member transfer X,member list X,\
    member recover --data X,cluster X,cluster --keep X,cluster --port X,cluster --replicas X,import X,import redis://X,\
    import - X,import - --at X,import - --database X,import - --existing X,import - --source-ca X,\
    import - --source-cert X,import - --source-key X,import - --source-password-file X";

#[test]
fn no_argument_and_no_line_of_the_config_file_is_repeated_with_its_password() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut failures = Vec::new();
    let mut check = |line: &str, text: &str| {
        let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        program.args(line.split(' ').map(|word| word.replace('X', text))).current_dir(&directory);
        let output = program.output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr).to_uppercase();
        if output.status.code() != Some(2) || said.contains("HUNTER2") {
            failures.push(format!("{line} with {text}: {output:?}"));
        }
    };
    let names = Vec::from_iter(SERVER_OPTIONS.iter().filter(|it| !it.value.is_empty()).map(|it| it.name));
    for text in STRINGS {
        TOOLS.split(',').for_each(|line| check(line, text));
        for name in &names {
            check(&if *name == "data" { "--data X".to_owned() } else { format!("--data d --{name} X") }, text);
        }
    }
    for start in
        names.iter().map(|name| format!("{name} = ")).chain(["", "insecure = ", "data = \""].map(str::to_owned))
    {
        fs::write(directory.path().join("conf"), format!("{start}{}", STRINGS[0])).expect("a file");
        check("--data d --config conf", &start);
    }
    for option in ["password-file", "standalone-password-file"] {
        check(&format!("--data d --listen-standalone 127.0.0.1:0 --{option} X"), "HUNTER2");
    }
    check("import redis://127.0.0.1:1 --source-password-file X", "HUNTER2");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
