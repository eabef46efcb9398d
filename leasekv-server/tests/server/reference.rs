//! Checks the table of commands in `docs/commands.md` against the server's own table.

use std::collections::BTreeMap;
use std::{env, fs};

use leasekv_server::redis::table;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/commands.md");
const HEAD: &str = "| group | commands |\n| --- | --- |\n";

#[test]
fn the_page_lists_all_commands() {
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for spec in table::all() {
        let prefix = format!("{}|", spec.name);
        if spec.arity == -1 || !table::all().iter().any(|it| it.name.starts_with(&prefix)) {
            groups
                .entry(spec.group)
                .or_default()
                .push(spec.name.to_uppercase().replace('|', " "));
        }
    }
    let mut rows = String::new();
    for (group, mut names) in groups {
        names.sort();
        rows += &format!("| {group} | {} |\n", names.join(", "));
    }
    let page = fs::read_to_string(PAGE).expect("the page");
    let (before, rest) = page.split_once(HEAD).expect("the table");
    let (present, after) = rest.split_at(rest.find("\n\n").expect("its end") + 1);
    match env::var_os("UPDATE_GOLDENFILES") {
        Some(_) => fs::write(PAGE, [before, HEAD, &rows, after].concat()).expect("a writable page"),
        None => assert_eq!(present, rows, "run this test with UPDATE_GOLDENFILES=1"),
    }
}
