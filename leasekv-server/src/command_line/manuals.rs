//! Generates the man page and the shell completions from the definition of the command line.

use std::path::Path;
use std::{fs, io};

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::arguments::PROGRAM;
use super::parsing::definition;

const FILES: &str = "\
Files:
  /etc/leasekv/server.conf       the options of the systemd unit leasekv
  /var/lib/leasekv               its data
  /usr/share/doc/leasekv-server  monitoring, updates, backups, members, migrating";

/// Writes the man page and the completions for bash, zsh and fish. `share` has the layout of Debian's `/usr/share`.
///
/// # Errors
///
/// If a directory or a file cannot be written.
pub(crate) fn write(share: &Path) -> io::Result<()> {
    for (directory, name, contents) in [
        ("man/man1", format!("{PROGRAM}.1"), man_page()?),
        ("bash-completion/completions", PROGRAM.to_owned(), bash_completions()),
        ("zsh/vendor-completions", format!("_{PROGRAM}"), completions(Shell::Zsh, PROGRAM)),
        ("fish/vendor_completions.d", format!("{PROGRAM}.fish"), completions(Shell::Fish, PROGRAM)),
    ] {
        fs::create_dir_all(share.join(directory))?;
        fs::write(share.join(directory).join(name), contents)?;
    }
    Ok(())
}

/// Generates the bash completions. If the program's name contains a hyphen, clap_complete's script completes nothing
/// after a subcommand. So the script is generated for a name with an underscore, and then registered for the real name.
fn bash_completions() -> Vec<u8> {
    let script = completions(Shell::Bash, "leasekv_server");
    String::from_utf8_lossy(&script).replace(" leasekv_server\n", &format!(" {PROGRAM}\n")).into_bytes()
}

fn completions(shell: Shell, name: &str) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut without_hidden(&definition()), name, &mut script);
    script
}

/// Copies a command without its hidden options, which clap_complete would offer.
fn without_hidden(command: &Command) -> Command {
    Command::new(&*command.get_name().to_owned().leak())
        .about(command.get_about().cloned().unwrap_or_default())
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .version("")
        .disable_version_flag(true)
        .args(command.get_arguments().filter(|it| !it.is_hide_set()))
        .groups(command.get_groups().filter(|it| it.get_id() == "history"))
        .subcommands(command.get_subcommands().map(without_hidden))
}

/// One page for the whole program, with a section for each of `status`, `member`, `import` and `cluster`.
fn man_page() -> io::Result<Vec<u8>> {
    let program = definition();
    let mut page = Vec::new();
    let man = Man::new(program.clone()).title(PROGRAM.to_uppercase()).date(env!("CARGO_PKG_VERSION")).source(PROGRAM);
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    page.extend(sections(&program)?.bytes());
    for command in program.get_subcommands() {
        let heading = format!("THE {} COMMAND", command.get_name().to_uppercase());
        Roff::new().control("SH", [heading.as_str()]).to_writer(&mut page)?;
        page.extend(sections(command)?.replace("\n.SH ", "\n.SS ").bytes());
    }
    notes(FILES).to_writer(&mut page)?;
    Ok(page)
}

/// The sections that describe one command.
fn sections(command: &Command) -> io::Result<String> {
    let (man, mut text) = (Man::new(command.clone()), Vec::new());
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    // List the subcommands here, because clap_mangen's list would refer to a separate man page for each of them.
    let mut list = Roff::new();
    for inner in command.get_subcommands() {
        let about = inner.get_about().map(ToString::to_string).unwrap_or_default();
        list.control("TP", []).text([bold(inner.get_name())]).text([roman(about)]);
    }
    list.to_writer(&mut text)?;
    man.render_options_section(&mut text)?;
    notes(&command.get_after_help().map(ToString::to_string).unwrap_or_default()).to_writer(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Turns paragraphs that consist of a heading and indented lines into sections.
fn notes(text: &str) -> Roff {
    let mut roff = Roff::new();
    for (heading, body) in text.split("\n\n").filter_map(|paragraph| paragraph.split_once(":\n")) {
        roff.control("SH", [heading.to_uppercase().as_str()]).control("nf", []);
        for line in body.lines() {
            roff.text([roman(line.strip_prefix("  ").unwrap_or(line))]);
        }
        roff.control("fi", []);
    }
    roff
}
