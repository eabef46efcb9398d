//! Checks that the reference tables in `docs/bench` list exactly the bench's options, config keys, events and results.
//!
//! The tests get these lists from the simulator itself. For example, if a config has an unknown key, the error message
//! names all known keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::child;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

type Names = BTreeSet<String>;

#[test]
fn run_page_lists_the_options() {
    let help = run(&["--help"]);
    // In the output of `--help`, only the lines with options have this indentation. The descriptions are indented
    // further.
    let is_option = |line: &&str| ["  -", "      -"].iter().any(|start| line.starts_with(start));
    let options = help.lines().filter(is_option).filter_map(|line| {
        let (_, rest) = line.split_once("--")?;
        rest.split([' ', ',']).next().map(str::to_owned)
    });
    let program: Names = options.filter(|it| !["help", "version"].contains(&it.as_str())).collect();
    let page = first_column("run.md", "## Options");
    let page = page.iter().filter_map(|it| it.strip_prefix("--"));
    let page: Names = page.filter_map(|it| it.split(' ').next().map(str::to_owned)).collect();
    assert_eq!(page, program);
}

#[test]
fn configs_page_lists_the_keys() {
    let mut program = known_names(&json!({"tea": 1}));
    // The key below belongs under `tests`. At the top level it is only tolerated and has no effect, so the docs do not
    // list it there.
    assert!(program.remove("maximum_get_generation_fail_fraction"));
    let mut page = first_column("configs.md", "## Keys of the course");
    page.extend(first_column("configs.md", "## Further keys"));
    assert_eq!(page, program);

    let mut limits = first_column("configs.md", "## Limits");
    limits.insert("benchmarks".to_owned());
    assert_eq!(limits, known_names(&config_with("tests", json!({"tea": 1}))));

    let disk = first_column("configs.md", "### Faults of the disks");
    assert_eq!(disk, known_names(&config_with("disk", json!({"tea": 1}))));
}

#[test]
fn configs_page_lists_the_events_with_their_keys() {
    let program = known_names(&config_with("events", json!([{"type": "tea"}])));
    let rows = rows("configs.md", "## Events");
    let page: Names = rows.iter().flat_map(|row| quoted(&row[0])).collect();
    assert_eq!(page, program);
    for row in rows {
        let event = quoted(&row[0]).pop().expect("a name");
        let mut keys: Names = quoted(&row[1]).into_iter().collect();
        keys.extend(["type", "time"].map(str::to_owned));
        let config = config_with("events", json!([{"type": event, "tea": 1}]));
        assert_eq!(keys, known_names(&config), "{event}");
    }
}

#[test]
fn configs_page_lists_the_configs() {
    for (directory, heading) in [("start", "### For the first steps"), ("extra", "### For advanced replicas")] {
        let files = fs::read_dir(Path::new(ROOT).join("configs").join(directory)).expect("configs");
        let files = files.map(|file| file.expect("a file").path());
        let files: Names = files.filter_map(|file| Some(file.file_stem()?.to_str()?.to_owned())).collect();
        assert_eq!(first_column("configs.md", heading), files);
    }
}

#[test]
fn output_page_lists_the_keys_of_the_results() {
    let results = written_lines("--json", "crash-3");
    assert_eq!(first_column("output.md", "## For programs"), keys(&results[0]));
}

#[test]
fn output_page_lists_the_causes_of_failures() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/verdict");
    let table = fs::read_to_string(directory.join("causes/kind.rs")).expect("the kinds");
    let names: BTreeMap<_, _> =
        table.lines().filter_map(|it| it.trim().strip_suffix("\",")?.split_once(" = \"")).collect();
    let mut code = Names::new();
    for file in ["causes", "seen"].into_iter().flat_map(|it| fs::read_dir(directory.join(it)).expect("the rules")) {
        let path = file.expect("a file").path();
        if path.ends_with("tests.rs") {
            continue;
        }
        let text = fs::read_to_string(path).expect("a source file");
        for call in ["Diagnosis::new(", "Diagnosis::hint(", "crash_cause("] {
            let kinds = text.split(call).skip(1).filter_map(|rest| rest.trim_start().strip_prefix("CauseKind::"));
            code.extend(kinds.filter_map(|rest| names.get(rest.split_once(',')?.0)).map(|it| it.to_string()));
        }
    }
    assert_eq!(first_column("output.md", "### The kinds of causes"), code);
}

#[test]
fn protocol_page_lists_the_keys_of_each_message() {
    let keys_of_all = first_column("protocol.md", "## Message format");
    let mut types = Names::new();
    for line in written_lines("--trace", "crash-3") {
        if line["MID"].is_null() {
            continue;
        }
        let kind = line["type"].as_str().expect("a type");
        types.insert(kind.to_owned());
        let rows = rows("protocol.md", "## Message format");
        let row = rows.iter().find(|row| row.len() == 4 && row[2] == format!("`{kind}`"));
        let row = row.unwrap_or_else(|| panic!("docs/bench/protocol.md has no `{kind}`"));
        let further = quoted(&row[3]);
        for key in keys(&line["data"]) {
            assert!(keys_of_all.contains(&key), "docs/bench/protocol.md: `{key}`");
            let is_general = ["src", "dst", "leader", "type"].contains(&key.as_str());
            assert!(is_general || further.contains(&key), "`{kind}`: `{key}`");
        }
    }
    assert!(types.len() >= 4, "get, put, ok and redirect: {types:?}");
}

#[test]
fn trace_page_describes_each_key_and_kind() {
    let page = page("trace.md");
    let general: Names = quoted(page.split("\n## ").next().expect("an introduction")).into_iter().collect();
    let mut found: BTreeMap<String, Names> = BTreeMap::new();
    for line in written_lines("--trace", "chaos-disks") {
        let event = line["event"].as_str().expect("an event").to_owned();
        let names = found.entry(event).or_default();
        names.extend(keys(&line));
        let kinds = ["fate", "effect", "kind", "role"].map(|key| line[key].as_str());
        names.extend(kinds.into_iter().flatten().map(str::to_owned));
        let log = &line["log"];
        names.extend(log.as_object().into_iter().flat_map(|log| log.keys().cloned()));
        let entries = log["entries"].as_array().into_iter().flatten();
        names.extend(entries.filter_map(|entry| Some(entry[1].as_str()?.to_owned())));
    }
    assert!(found.len() >= 6, "a run with many kinds of events");
    for (event, names) in found {
        let heading = format!("\n## `{event}`\n");
        let section = page.split(&heading).nth(1).unwrap_or_default();
        let section = section.split("\n## ").next().unwrap_or_default();
        let words = |text: String| {
            let word = |c: char| !(c.is_alphanumeric() || c == '_' || c == '-');
            text.split(word).map(str::to_owned).collect::<Vec<_>>()
        };
        let described: Names = quoted(section).into_iter().flat_map(words).collect();
        let missing: Vec<_> =
            names.iter().filter(|name| !described.contains(*name) && !general.contains(*name)).collect();
        assert!(missing.is_empty(), "docs/bench/trace.md, `{event}`: {missing:?}");
    }
}

/// Returns a minimal config with `key` set to `value`. Tests use it to provoke an error message about `value`.
fn config_with(key: &str, value: Value) -> Value {
    let mut config = json!({"lifetime": 5, "replicas": 3, "requests": 1, "tests": {}});
    config[key] = value;
    config
}

/// Runs the simulator on an invalid config, and returns the valid alternatives that the error message lists.
fn known_names(config: &Value) -> Names {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("wrong.json");
    fs::write(&file, config.to_string()).expect("a config");
    let error = run(&[file.to_str().expect("a plain name"), "--virtual"]);
    let list = ["the keys are ", "one of "].iter().find_map(|start| Some(error.trim_end().split_once(start)?.1));
    let list = list.unwrap_or_else(|| panic!("a list of names: {error}"));
    list.split(", ").map(str::to_owned).collect()
}

/// Returns the lines that an option such as `--json` writes for a run in virtual time.
fn written_lines(option: &str, config: &str) -> Vec<Value> {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("written.jsonl");
    let name = file.to_str().expect("a plain name");
    run(&[config, "--virtual", "--seed", "1", option, name]);
    let text = fs::read_to_string(&file).expect("the file");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Runs the simulator. Returns everything that it prints.
fn run(arguments: &[&str]) -> String {
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim"))
        .current_dir(ROOT)
        .env("LEASEKV_SKIPPED_PROGRAMS", "3700kvstore 4730kvstore")
        .args(arguments)
        .output()
        .expect("the bench runs");
    [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("UTF-8")).concat()
}

fn keys(object: &Value) -> Names {
    object.as_object().expect("an object").keys().cloned().collect()
}

fn page(name: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join("docs/bench").join(name)).expect("the page")
}

/// Returns the table rows in the section `heading` of the docs page `name`, split into cells. Skips header rows.
fn rows(name: &str, heading: &str) -> Vec<Vec<String>> {
    let page = page(name);
    let section = page.lines().skip_while(|line| *line != heading).skip(1);
    let section: Vec<&str> = section.take_while(|line| !line.starts_with('#')).collect();
    assert!(!section.is_empty(), "docs/bench/{name} has no `{heading}`");
    let is_row = |at: &usize| {
        let next = section.get(at + 1).unwrap_or(&"");
        section[*at].starts_with("| ") && !section[*at].starts_with("| ---") && !next.starts_with("| ---")
    };
    let rows = (0..section.len()).filter(is_row);
    rows.map(|at| section[at].trim_matches('|').split(" | ").map(str::to_owned).collect()).collect()
}

/// Returns the names in the first column of each table in the section `heading` of the docs page `name`.
fn first_column(name: &str, heading: &str) -> Names {
    let rows = rows(name, heading);
    rows.iter().flat_map(|row| quoted(&row[0])).collect()
}

/// Returns every substring of `text` that is enclosed in backticks.
fn quoted(text: &str) -> Vec<String> {
    let parts = text.split('`').skip(1).step_by(2);
    parts.map(str::to_owned).collect()
}
