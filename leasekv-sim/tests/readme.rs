//! Tests of the documentation. Above all, the example output in README.md and `docs/` must match the real output.
//!
//! A *sample* is a code block that begins with `$ ./run …`. The tests run the command and compare its output with the
//! block. Samples of `./run cluster` are skipped; the server's tests run that command. To update the blocks, run
//! `UPDATE_GOLDENFILES=1 cargo test --features all-tests --test sim_tools readme`.
//!
//! If a block begins with several commands, they are run one after the other in the same directory. Only the output of
//! the last one is compared. A shell runs those that are no `./run`.
//!
//! A comment above the block can select the lines that are shown. `...` then stands for all others:
//!
//! ```text
//! <!-- shown: "# Running"; "Leader:" to "Client put"; "## Over Time" to end -->
//! ```
//!
//! `"A"` selects the next line that begins with `A`. `"A" to "B"` selects the lines from there to the next line that
//! begins with `B`. `"A" to blank` selects the lines before the next empty line, and `"A" to end` all lines to the end.
//!
//! In virtual time, the output is deterministic except for the elapsed time, which samples show as `runs in … s`. In
//! real time, all numbers are ignored. The real-time samples take half a minute, so they run only with
//! `-- --include-ignored`.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::child;
use crate::needs::{self, Need, trials};

pub(crate) fn trials() -> Vec<libtest_mimic::Trial> {
    let python = Need::python();
    let mut all = Vec::from(trials!(
        Need::NOTHING,
        [
            commands_in_the_pages_write_into_target_only,
            links_lead_to_files_and_the_readme_to_every_page,
            files_that_the_pages_name_exist,
            options_to_tune_are_in_the_list_of_options,
            readme_is_short,
        ]
    ));
    all.extend(trials!(python, [samples_in_virtual_time_are_what_is_printed]));
    all.extend(trials!(python, [samples_of_real_processes_have_the_shape_of_what_is_printed]).map(needs::slow));
    all
}

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// The shell prompt in front of example commands in the documentation.
const PROMPT: &str = "$ ";
/// The placeholder for omitted lines of output.
const LEFT_OUT: &str = "...";
/// The command-line options whose value is an output file.
const OUTPUT_OPTIONS: [&str; 6] = ["--report", "--trace", "--json", "--history", "--gradescope", "--junit"];

/// The folders of this repository that samples may read.
const LINKED: [&str; 3] = ["configs", "examples", "leasekv-sim"];

/// A lock that keeps two tests from rewriting a documentation page at the same time.
static PAGE_LOCK: Mutex<()> = Mutex::new(());

fn samples_in_virtual_time_are_what_is_printed() {
    check_samples(|command| command.contains(" --virtual "));
}

fn samples_of_real_processes_have_the_shape_of_what_is_printed() {
    check_samples(|command| !command.contains(" --virtual ") && command != "./run cluster");
}

/// Commands in the documentation may only write files into `target/`. So users who try them find no new files in `git
/// status`.
fn commands_in_the_pages_write_into_target_only() {
    for page in pages() {
        let mut text = read(&page);
        for sample in samples(&text) {
            // Check only the documentation's own commands, not those that the program suggests in its output.
            text = text.replace(&sample.output, "");
        }
        for line in text.lines().filter(|line| line.contains("./run ")) {
            let words: Vec<&str> = line.split_whitespace().collect();
            for pair in words.windows(2) {
                let file = pair[1].trim_end_matches(['`', '.', ',', ')']);
                let is_a_name = file.contains('.');
                assert!(
                    !(OUTPUT_OPTIONS.contains(&pair[0]) && is_a_name) || file.starts_with("target/"),
                    "{}: `{line}` writes {file}, expected a file in target/",
                    page.display()
                );
            }
        }
    }
}

fn links_lead_to_files_and_the_readme_to_every_page() {
    for page in pages() {
        let text = read(&page);
        let directory = page.parent().expect("a page is in a directory");
        for link in links(&text) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => page.clone(),
                file => directory.join(file),
            };
            let exists = match heading {
                "" => target.exists(),
                heading => anchors(&read(&target)).any(|anchor| anchor == heading),
            };
            assert!(exists, "{}: there is no {link}", page.display());
        }
    }
    // The README of a folder lists the pages beside it, and the project's lists those of the folders.
    let readme = Path::new(ROOT).join("README.md");
    for page in pages().into_iter().filter(|page| *page != readme) {
        let index = if page.ends_with("README.md") { readme.clone() } else { page.with_file_name("README.md") };
        let name = page.strip_prefix(index.parent().expect("a directory")).expect("a page is below its README");
        let name = name.to_str().expect("a name in plain letters");
        assert!(links(&read(&index)).any(|link| link == name), "{} has no link to {name}", index.display());
    }
}

/// All files that the documentation mentions must exist. So if a file is renamed, the documentation must be updated.
fn files_that_the_pages_name_exist() {
    const DIRECTORIES: [&str; 6] = ["src", "tests", "examples", "configs", "leasekv-sim", "leasekv-server"];
    let mut files = Vec::new();
    for directory in DIRECTORIES {
        files.push(Path::new(ROOT).join(directory));
        collect(&Path::new(ROOT).join(directory), &mut files);
    }
    for page in pages() {
        let text = read(&page);
        let quoted = text.split('`').skip(1).step_by(2);
        let wanted = quoted.filter(|name| {
            let is_path = DIRECTORIES.iter().any(|directory| name.starts_with(&format!("{directory}/")));
            let is_plain = !name.contains([' ', '*', '<', '{']);
            is_plain && (is_path || name.ends_with(".rs"))
        });
        for name in wanted {
            let name = Path::new(name.trim_end_matches('/'));
            assert!(
                files.iter().any(|file| file.ends_with(name)),
                "{}: there is no `{}`",
                page.display(),
                name.display()
            );
        }
    }
}

/// The advice on tuning must name only options from the full list, which another test compares with the code.
fn options_to_tune_are_in_the_list_of_options() {
    let page = read(&Path::new(ROOT).join("docs/bench/replica.md"));
    let (advice, all) = page.split_once("\n## Options\n").expect("the section");
    let (_, advice) = advice.split_once("\n## Tune it\n").expect("the section");
    let rows = advice.lines().filter(|line| line.starts_with("| `"));
    let names: Vec<&str> = rows.filter_map(|row| row.split('`').nth(1)).collect();
    assert!(names.len() >= 5, "docs/bench/replica.md has a table of options");
    for name in names {
        let row = format!("| `{name}` |");
        assert!(all.contains(&row), "docs/bench/replica.md: there is no option `{name}`");
    }
}

/// Only code blocks may have long lines, because commands and their output cannot be wrapped.
fn readme_is_short() {
    let readme = read(&Path::new(ROOT).join("README.md"));
    let words = readme.split_whitespace().count();
    assert!(words <= 1200, "README.md has {words} words, expected 1200 at most");
    for line in readme.split("```").step_by(2).flat_map(str::lines) {
        let width = line.chars().count();
        assert!(width <= 120, "README.md has a line of {width} characters, expected 120 at most: {line}");
    }
}

/// Checks that the documentation's example commands print the documented output. Runs a command only if `wanted`
/// returns `true` for it. With `UPDATE_GOLDENFILES=1`, updates the documentation instead.
fn check_samples(wanted: impl Fn(&str) -> bool) {
    let update = std::env::var_os("UPDATE_GOLDENFILES").is_some_and(|value| value == "1");
    let mut seen = 0;
    let mut stale = Vec::new();
    for page in pages() {
        for sample in samples(&read(&page)) {
            if !wanted(&sample.command) {
                continue;
            }
            seen += 1;
            let name = page.display();
            let output = run(&sample.command);
            let expected = excerpt(&output, sample.shown.as_deref())
                .unwrap_or_else(|error| panic!("{name}: $ {}: {error}\n{output}", sample.command));
            let is_current = match sample.command.contains(" --virtual ") {
                true => sample.output == expected,
                false => mask_numbers(&sample.output) == mask_numbers(&expected),
            };
            if is_current {
                continue;
            }
            if update {
                replace(&page, &sample, &expected);
            } else {
                stale.push(format!(
                    "{name}: $ {}\n--- the page\n{}--- the program\n{expected}",
                    sample.command, sample.output
                ));
            }
        }
    }
    assert!(seen > 0, "no page has such a sample");
    assert!(stale.is_empty(), "{}\nUPDATE_GOLDENFILES=1 writes the samples anew.", stale.join("\n"));
}

/// An example in the documentation: a code block with a command and its output.
struct Sample {
    /// The example's `<!-- shown: … -->` comment, which selects the output lines to show. `None` means all lines.
    shown: Option<String>,
    /// The command, without the prompt. Several commands are separated by line breaks.
    command: String,
    /// The output as printed in the documentation.
    output: String,
}

/// Finds the examples in a Markdown page: code blocks with a `./run` command and its output.
fn samples(text: &str) -> Vec<Sample> {
    let lines: Vec<&str> = text.lines().collect();
    let mut samples = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let Some(command) = line.strip_prefix(PROMPT) else {
            continue;
        };
        let more = lines[at + 1..].iter().map_while(|line| line.strip_prefix(PROMPT));
        let commands: Vec<&str> = std::iter::once(command).chain(more).collect();
        if !commands[commands.len() - 1].contains("./run ") || at == 0 || !lines[at - 1].starts_with("```") {
            continue;
        }
        let rest = &lines[at + commands.len()..];
        let length = rest.iter().position(|line| line.starts_with("```"));
        let length = length.expect("a fenced block has an end");
        let above = lines[..at - 1].iter().rfind(|line| !line.is_empty());
        let shown = above.and_then(|line| {
            let inside = line.strip_prefix("<!-- shown:")?.strip_suffix("-->")?;
            Some(inside.trim().to_owned())
        });
        samples.push(Sample { shown, command: commands.join("\n"), output: joined(&rest[..length]) });
    }
    samples
}

/// Rewrites the Markdown file `page`, so that the example `sample` shows `output`.
fn replace(page: &Path, sample: &Sample, output: &str) {
    let _guard = PAGE_LOCK.lock().expect("no test panics while it writes");
    let commands = sample.command.lines();
    let head: String = commands.map(|it| format!("{PROMPT}{it}\n")).collect();
    let old = format!("{head}{}```", sample.output);
    let text = read(page);
    assert!(text.contains(&old), "{} has changed", page.display());
    let text = text.replace(&old, &format!("{head}{output}```"));
    fs::write(page, text).expect("the page can be written");
}

/// Shortens a command's output for the documentation, replacing omitted lines with `...`. `shown` selects the lines to
/// keep. For example, `"Leader:" to end` keeps everything from the first line that begins with `Leader:`.
fn excerpt(output: &str, shown: Option<&str>) -> Result<String, String> {
    let Some(shown) = shown else {
        return Ok(output.to_owned());
    };
    let lines: Vec<&str> = output.lines().collect();
    let mut excerpt: Vec<&str> = Vec::new();
    let mut next = 0;
    let skip = |from: usize, to: usize, excerpt: &mut Vec<&str>| {
        let skipped = &lines[from..to];
        if skipped.iter().any(|line| !line.is_empty()) {
            excerpt.push(LEFT_OUT);
        } else if !skipped.is_empty() {
            excerpt.push("");
        }
    };
    for item in shown.split(';') {
        let find = |from: usize, quoted: &str| {
            let start = quoted
                .trim()
                .strip_prefix('"')
                .and_then(|rest| rest.strip_suffix('"'))
                .ok_or_else(|| format!("shown: {quoted}, expected a text in quotes"))?;
            let position = lines[from..].iter().position(|l| l.starts_with(start));
            position.map(|position| from + position).ok_or_else(|| format!("no further line begins with {quoted}"))
        };
        let (first, last) = item.split_once(" to ").unwrap_or((item, "one"));
        let first = find(next, first)?;
        let end = match last.trim() {
            "one" => first + 1,
            "end" => lines.len(),
            "blank" => {
                let position = lines[first..].iter().position(|line| line.is_empty());
                position.map_or(lines.len(), |position| first + position)
            }
            last => find(first, last)? + 1,
        };
        skip(next, first, &mut excerpt);
        excerpt.extend(&lines[first..end]);
        next = end;
    }
    skip(next, lines.len(), &mut excerpt);
    Ok(joined(&excerpt))
}

/// Runs commands in a temporary directory with the folders [`LINKED`]. Returns the
/// standard output of the last one.
fn run(commands: &str) -> String {
    let temp_dir = tempfile::tempdir().expect("a directory");
    for name in LINKED {
        std::os::unix::fs::symlink(Path::new(ROOT).join(name), temp_dir.path().join(name)).expect("a link");
    }
    fs::create_dir(temp_dir.path().join("target")).expect("a directory");
    let mut output = String::new();
    for command in commands.lines() {
        output = run_in(temp_dir.path(), command);
    }
    let left: Vec<_> = fs::read_dir(temp_dir.path())
        .expect("the directory")
        .map(|entry| entry.expect("an entry").file_name())
        .filter(|name| name != "target" && !LINKED.iter().any(|it| name == it))
        .collect();
    assert!(left.is_empty(), "$ {commands} leaves {left:?}");
    output
}

fn run_in(directory: &Path, command: &str) -> String {
    if !command.contains("./run ") {
        assert!(
            child::command("sh").args(["-c", command]).current_dir(directory).status().unwrap().success(),
            "{command}"
        );
        return String::new();
    }
    let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-sim"));
    // Pin the environment variables that affect the output.
    program.current_dir(directory).env("LEASEKV_COMMAND", "./run").env("LC_ALL", "C.UTF-8");
    let mut words = command.split_whitespace();
    for word in words.by_ref().take_while(|word| *word != "./run") {
        let (name, value) = word.split_once('=').expect("NAME=value before ./run");
        program.env(name, value);
    }
    let output = program.args(words).output().expect("the bench runs");
    let status = output.status.code();
    assert!(
        matches!(status, Some(0 | 1)),
        "$ {command}: exit status {status:?}, expected 0 or 1\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    mask_elapsed_time(&String::from_utf8(output.stdout).expect("UTF-8"))
}

/// Masks the elapsed time: `100 runs in 2.5 s` becomes `100 runs in … s`. In virtual time, no other output depends on
/// the machine's speed.
fn mask_elapsed_time(text: &str) -> String {
    let line = |line: &str| match line.split_once(" runs in ") {
        Some((runs, rest)) => {
            let rest = rest.split_once(" s, ").map_or(rest, |(_, rest)| rest);
            format!("{runs} runs in … s, {rest}\n")
        }
        None => format!("{line}\n"),
    };
    text.lines().map(line).collect()
}

/// Replaces each number with `#`. Also collapses spaces, because column padding depends on the numbers.
fn mask_numbers(text: &str) -> String {
    let word = |word: &str| match word {
        // Mask the roles too, because the leader varies from run to run in real time.
        "leader" | "follower" => "member".to_owned(),
        _ if word.starts_with(|first: char| first.is_ascii_digit()) => "#".to_owned(),
        _ => word.to_owned(),
    };
    let line = |line: &str| line.split_whitespace().map(word).collect::<Vec<_>>();
    text.lines().map(|text| line(text).join(" ") + "\n").collect()
}

/// Returns the targets of a page's links, except for links to web sites.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next()).filter(|link| !link.starts_with("http"))
}

/// Returns the anchors of a page's headings: `## Over Time` gives `over-time`.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    })
}

/// Adds all files and directories below a directory to `files`.
fn collect(directory: &Path, files: &mut Vec<PathBuf>) {
    let entries = fs::read_dir(directory).unwrap_or_else(|e| panic!("{directory:?}: {e}"));
    for entry in entries {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(&path, files);
        }
        files.push(path);
    }
}

/// Returns the paths of all documentation pages.
fn pages() -> Vec<PathBuf> {
    let root = Path::new(ROOT);
    let mut pages: Vec<PathBuf> =
        ["README.md", "NOTES.md", "CONTRIBUTING.md"].iter().map(|name| root.join(name)).collect();
    collect(&root.join("docs"), &mut pages);
    pages.retain(|path| path.extension().is_some_and(|end| end == "md"));
    pages.sort();
    pages
}

fn read(page: &Path) -> String {
    fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
}

fn joined(lines: &[&str]) -> String {
    lines.iter().flat_map(|line| [*line, "\n"]).collect()
}
