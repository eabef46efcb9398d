//! Checks the layering of all packages. Each `lib.rs` lists its modules in a table. A module may use only those listed
//! above it. A module listed as free of I/O must not use clocks, threads, sockets or files. Test code is not checked.

use std::fs;
use std::path::{Path, PathBuf};

/// Identifiers that are forbidden in modules without I/O. They give access to clocks, threads, sockets, files or random
/// numbers.
const IO_NAMES: [&str; 10] = [
    "Instant",
    "SystemTime",
    "std::thread",
    "std::net",
    "std::fs",
    "std::process",
    "mio::",
    "rustix::",
    "rand::rng(",
    "rand::random",
];

/// The folders of `src` that only group modules. Each module in them has its own row in the table.
const GROUPS: [&str; 2] = ["storage", "checking"];

const REDIS: &str = "leasekv-server/redis/src";

/// A row in a package's table of modules.
struct Row {
    module: String,
    has_io: bool,
}

/// Reads the table of modules in the text of a `lib.rs`.
fn table(text: &str) -> Vec<Row> {
    let rows = text.lines().filter_map(|line| line.strip_prefix("//! | [`").or(line.strip_prefix("//! | `")));
    rows.map(|row| Row {
        module: row.split('`').next().unwrap_or_default().to_owned(),
        has_io: match row.trim_end().rsplit("| ").next() {
            Some("yes |") => true,
            Some("no |") => false,
            _ => panic!("whether it has I/O: {row}"),
        },
    })
    .collect()
}

/// Checks one source file for forbidden imports and I/O, and returns one message per violation. The file belongs to the
/// module `table[position]`.
fn violations(code: &str, table: &[Row], position: usize) -> Vec<String> {
    let is_above = |name: &str| table.iter().position(|row| row.module == name) <= Some(position);
    let mut violations = Vec::new();
    for (line, number) in code.lines().zip(1..) {
        let line = line.split("//").next().unwrap_or_default();
        let mut used = line.split("crate::").skip(1).map(module_of);
        if let Some(name) = used.find(|name| !is_above(name)) {
            violations.push(format!("{number}: uses {name}, which is further down"));
        }
        let mut named = IO_NAMES.iter().filter(|name| line.contains(**name));
        if let Some(name) = named.next().filter(|_| !table[position].has_io) {
            violations.push(format!("{number}: names {name}, but has no I/O"));
        }
    }
    violations
}

/// The module with which a path of files or of Rust begins: `disk` for `disk::Writer` and for `storage/disk/log.rs`.
fn module_of(path: &str) -> &str {
    let inside = GROUPS.iter().find_map(|group| path.strip_prefix(group)?.strip_prefix(['/', ':']));
    first_word(inside.map_or(path, |it| it.trim_start_matches(':')))
}

fn first_word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

/// Reads the code of a file, without the tests at its end.
fn non_test_code(path: &Path) -> String {
    let text = fs::read_to_string(path).expect("a text");
    let end = text.find("#[cfg(test)]\nmod tests {");
    text[..end.unwrap_or(text.len())].to_owned()
}

/// Collects all Rust files in a directory, except for test files.
fn collect_files(directory: &Path, found: &mut Vec<PathBuf>) {
    collect_files_if(directory, |name| !name.contains("test") && name != "golden", found);
}

fn collect_files_if(directory: &Path, is_wanted: fn(&str) -> bool, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if !is_wanted(&name) {
            continue;
        }
        match path.is_dir() {
            true => collect_files_if(&path, is_wanted, found),
            false if path.extension().is_some_and(|it| it == "rs") => found.push(path),
            false => {}
        }
    }
}

#[test]
fn modules_use_what_the_tables_allow() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut all = Vec::new();
    for package in ["src", "leasekv-sim/src", "leasekv-server/src"] {
        let package = root.join(package);
        let table = table(&fs::read_to_string(package.join("lib.rs")).expect("a text"));
        let mut found = Vec::new();
        collect_files(&package, &mut found);
        assert!(found.len() > 50, "{}: most files are missing", package.display());
        for path in found {
            let inside = path.strip_prefix(&package).expect("below it");
            let module = module_of(inside.to_str().expect("UTF-8")).to_owned();
            // Only the server's unit tests have `simulation`.
            if ["lib", "main", "simulation"].contains(&&*module) {
                continue;
            }
            let position = table.iter().position(|row| row.module == module);
            let position = position.unwrap_or_else(|| panic!("{module} is not in its table"));
            let faults = violations(&non_test_code(&path), &table, position);
            all.extend(faults.iter().map(|fault| format!("{}:{fault}", path.display())));
        }
    }
    assert!(all.is_empty(), "\n{}\n", all.join("\n"));
}

/// Cargo keeps consensus and the server out of leasekv-redis, but not the standard library's I/O. Its modules of general use
/// also know nothing about Redis.
#[test]
fn the_commands_have_no_io() {
    const GENERAL: [&str; 7] = ["hooks", "budget", "line_limit", "buffer", "encoding", "trie", "rope"];
    let (package, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(REDIS), Vec::new());
    collect_files(&package, &mut files);
    assert!(files.len() > 50, "most files are missing");
    for path in files {
        let module = module_of(path.strip_prefix(&package).expect("below it").to_str().expect("UTF-8"));
        let code = non_test_code(&path);
        let code = Vec::from_iter(code.lines().filter_map(|line| line.split("//").next())).join("\n");
        assert_eq!(IO_NAMES.iter().find(|name| code.contains(**name)), None, "{}", path.display());
        let mut used = code.split("crate::").skip(1).map(first_word);
        if GENERAL[1..].contains(&module) {
            assert_eq!(used.find(|name| !GENERAL.contains(name)), None, "{}", path.display());
        }
    }
}

const LOG_MACROS: [&str; 5] = ["error!(", "warn!(", "info!(", "debug!(", "trace!("];

/// The replica warns of a module in `RUST_LOG` that is not in this list.
#[test]
fn the_list_of_log_targets_has_the_modules_that_log() {
    let (folder, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), Vec::new());
    collect_files(&folder, &mut files);
    files.retain(|file| LOG_MACROS.iter().any(|name| non_test_code(file).contains(name)));
    let mut found: Vec<String> = files.iter().map(|file| public_path(file)).collect();
    found.sort();
    let list = non_test_code(&folder.join("course/logging.rs"));
    let listed: Vec<&str> = list.split('"').filter(|it| it.starts_with("leasekv::")).collect();
    assert_eq!(listed, found, "`TARGETS` in src/course/logging.rs");
}

/// Such as `leasekv::disk::log` for the file `src/storage/disk/log.rs`.
fn public_path(file: &Path) -> String {
    let path = file.strip_prefix(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).expect("below it").with_extension("");
    let path = GROUPS.iter().find_map(|group| path.strip_prefix(group).ok()).unwrap_or(&path);
    format!("leasekv::{}", path.to_str().expect("UTF-8").trim_end_matches("/mod").replace('/', "::"))
}

/// By default, the target of a line of the log has the private folder's name, so `RUST_LOG=leasekv::disk` would miss
/// it.
#[test]
fn log_targets_in_private_folders_are_public_paths() {
    let mut checked = 0;
    for group in GROUPS {
        let (folder, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(group), Vec::new());
        collect_files(&folder, &mut files);
        for file in files {
            let (code, target) = (non_test_code(&file), format!("target: \"{}\"", public_path(&file)));
            for arguments in LOG_MACROS.iter().flat_map(|name| code.split(name).skip(1)) {
                assert!(arguments.trim_start().starts_with(&target), "{} must log with `{target}`", file.display());
                checked += 1;
            }
        }
    }
    assert!(checked > 0, "no line of the log was found");
}

/// `RUST_LOG=leasekv_server` selects all lines of the server, also those that leasekv-redis writes.
#[test]
fn the_commands_log_under_the_name_of_the_server() {
    let mut files = Vec::new();
    collect_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(REDIS), &mut files);
    let code: String = files.iter().map(|file| non_test_code(file)).collect();
    let calls = Vec::from_iter(LOG_MACROS.iter().chain(&["log!("]).flat_map(|name| code.split(name).skip(1)));
    assert!(!calls.is_empty(), "no line of the log was found");
    for arguments in calls {
        assert!(arguments.trim_start().starts_with("target: "), "{}", arguments.lines().next().unwrap_or_default());
    }
}

/// The folders of the server whose files have an order. It holds in their subfolders with a table, too.
const ORDERED: [&str; 5] = ["member", "server/process", "server/session", "server/event_loop", "tools/import"];

/// The names in the table of a folder's `mod.rs`, lowest first. Empty if it has none.
fn order_of(folder: &Path) -> Vec<String> {
    let text = fs::read_to_string(folder.join("mod.rs")).unwrap_or_default();
    let rows = text.lines().filter_map(|line| line.strip_prefix("//! | ")?.trim_start_matches('[').strip_prefix('`'));
    rows.map(|row| first_word(row).to_owned()).collect()
}

/// Reads the path at the start of `text`, and returns the rest. `a::{b, c::D}` gives the paths `a::b` and `a::c::D`.
fn read_paths<'a>(text: &'a str, mut path: Vec<&'a str>, found: &mut Vec<Vec<&'a str>>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = read_paths(rest.trim_start(), path.clone(), found);
            rest = rest.trim_start_matches(|it| it != ',' && it != '}').trim_start_matches(',');
        }
        return &rest.trim_start()[1..];
    }
    let word = first_word(text);
    match word {
        "crate" => path.clear(),
        "super" => _ = path.pop(),
        "self" => {}
        _ => path.push(word),
    }
    match text[word.len()..].strip_prefix("::") {
        Some(rest) => read_paths(rest, path, found),
        None => {
            found.push(path);
            &text[word.len()..]
        }
    }
}

/// Checks the code of `module` against the order of the folder `module[..depth]`. A file may use the rows above its own,
/// and nothing that `mod.rs` defines or exports.
fn breaches_of_order(code: &str, module: &[&str], depth: usize, order: &[String]) -> Vec<String> {
    let Some(own) = order.iter().position(|row| row == module[depth]) else {
        return vec![format!("{} is not in its table", module[depth])];
    };
    let code: Vec<&str> = code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
    let (code, mut paths) = (code.join("\n"), Vec::new());
    for (start, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..start].ends_with("::") && !code[..start].ends_with("pub(in ") {
            read_paths(&code[start..], module.to_vec(), &mut paths);
        }
    }
    let used = paths.iter().filter_map(|path| path.strip_prefix(&module[..depth])?.first());
    let later = used.filter(|name| !order[..=own].iter().any(|row| row == *name));
    later.map(|name| format!("uses {name}, which is not above {} in the table", module[depth])).collect()
}

#[test]
fn the_files_of_the_server_form_no_circle() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("leasekv-server/src");
    let (mut files, mut all) = (Vec::new(), Vec::new());
    collect_files(&package, &mut files);
    for file in files {
        let inside = file.strip_prefix(&package).expect("below it").with_extension("");
        let module: Vec<&str> = inside.iter().filter_map(|it| it.to_str()).filter(|it| *it != "mod").collect();
        for depth in 1..module.len() {
            let folder = module[..depth].join("/");
            let order = order_of(&package.join(&folder));
            let is_root = folder == "server" || ORDERED.contains(&&*folder);
            if is_root || !order.is_empty() && ORDERED.iter().any(|root| folder.starts_with(root)) {
                let breaches = breaches_of_order(&non_test_code(&file), &module, depth, &order);
                all.extend(breaches.iter().map(|breach| format!("{}: {breach}", file.display())));
            }
        }
    }
    assert!(all.is_empty(), "\n{}\n", all.join("\n"));
}

#[test]
fn a_use_of_a_later_file_is_found_however_it_is_written() {
    let order = ["low", "middle", "high"].map(str::to_owned);
    let count = |code| breaches_of_order(code, &["folder", "middle", "part"], 1, &order).len();
    for code in ["use super::super::low::A;", "use super::B; // crate::folder::high", "use crate::other::high::C;"] {
        assert_eq!(count(code), 0, "{code}");
    }
    for code in [
        "use super::super::high::C;",
        "use crate::folder::{\n    low::{A as X, B},\n    high::{self},\n};",
        "let it = crate::folder::high::make();",
        "use crate::folder::Exported;",
        "use super::super::*;",
    ] {
        assert_eq!(count(code), 1, "{code}");
    }
}

/// In the pages on the code, a column "where" names source files, each followed by some of its functions. Checks that
/// those files really define these functions. The replica's page may name only the replica's files.
#[test]
fn the_pages_on_the_code_name_real_files_and_functions() {
    assert_functions_exist(include_str!("../docs/code/replica.md"), &["src"]);
    assert_functions_exist(include_str!("../docs/code/server.md"), &["leasekv-server/src", REDIS]);
}

fn assert_functions_exist(page: &str, packages: &[&str]) {
    let mut sources = Vec::new();
    for package in packages {
        collect_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(package), &mut sources);
    }
    let tables = page.split("\n\n").filter(|block| block.starts_with("| where |"));
    let places = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
    let (mut code, mut checked) = (String::new(), 0);
    for name in places.flat_map(|place| place.split('`').skip(1).step_by(2)) {
        if name.ends_with(".rs") {
            let files = sources.iter().filter(|path| path.ends_with(name));
            code = files.map(|path| non_test_code(path)).collect();
        } else {
            let function = name.rsplit(':').next().unwrap_or(name);
            let mut defined = code.split("fn ").skip(1).map(first_word);
            assert!(defined.any(|it| it == function), "no function {name}");
            checked += 1;
        }
    }
    assert!(checked > 20, "most of the tables on {packages:?} are missing");
}

/// Cargo builds only the test programs that the manifests name, and no file that is not a module of one of them.
#[test]
fn every_file_of_tests_is_part_of_a_program() {
    for package in ["", "leasekv-sim", "leasekv-server"] {
        let package = Path::new(env!("CARGO_MANIFEST_DIR")).join(package);
        let manifest = fs::read_to_string(package.join("Cargo.toml")).expect("a text");
        let mut files = Vec::new();
        collect_files_if(&package.join("tests"), |_| true, &mut files);
        for file in &files {
            let is_named_by_folder = file.ends_with("mod.rs") || file.ends_with("main.rs");
            let module = if is_named_by_folder { file.parent().expect("a folder") } else { &file.with_extension("") };
            let (folder, name) = (module.parent().expect("a folder"), module.file_name().expect("a name").display());
            let mut parents = files.iter().filter(|it| it.parent() == Some(folder) || it.with_extension("") == folder);
            let declaration = format!("mod {name};");
            assert!(
                parents.any(|it| fs::read_to_string(it).expect("a text").contains(&declaration))
                    || manifest.contains(&format!("[[test]]\nname = \"{name}\""))
                    || module.ends_with("tests/needs"),
                "{} is never compiled: add `{declaration}` to a test program",
                file.display()
            );
        }
    }
}

#[test]
fn tests_start_programs_in_a_known_environment() {
    let mut files = Vec::new();
    for folder in ["tests", "leasekv-sim/tests", "leasekv-server/tests"] {
        collect_files_if(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), |_| true, &mut files);
    }
    for file in files.iter().filter(|file| !file.ends_with("child/mod.rs")) {
        let starts_its_own = fs::read_to_string(file).expect("a text").contains(concat!("Command", "::new("));
        assert!(!starts_its_own, "{} must use `child::command`", file.display());
    }
}

#[test]
fn uses_from_below_and_words_of_the_machine_are_found() {
    let table = table("//! | [`low`] | a | no |\n//! | [`high`] | b | yes |\n");
    let code = "use crate::low::A;\nuse crate::high::B; // crate::high\nuse std::time::{Duration, Instant};\n";
    let said = |position| violations(code, &table, position);
    assert_eq!(said(0), ["2: uses high, which is further down", "3: names Instant, but has no I/O"]);
    assert!(said(1).is_empty());
    assert_eq!(violations("use crate::storage::high::B;", &table, 0), ["1: uses high, which is further down"]);
}
