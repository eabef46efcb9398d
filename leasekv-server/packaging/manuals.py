"""Writes the server's man page and shell completions from its `--help`. Usage: manuals.py PROGRAM SHARE_DIRECTORY."""

import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

NAME = "leasekv-server"
# Matches one entry of `--help`. Groups: the option or command, its value, and its (possibly multi-line) description.
ROW = re.compile(r"^  ([a-z-]+) ?(\S+(?: \S+)?)? {2,}(.*(?:\n {20,}.*)*)", re.MULTILINE)


class Row(NamedTuple):
    name: str
    value: str
    text: str


def rows(page: str) -> list[Row]:
    return [Row(name, value, " ".join(text.split())) for name, value, text in ROW.findall(page)]


def roff(text: str) -> str:
    escaped = text.replace("\\", r"\e").replace("-", r"\-").replace("`", r"\(ga")
    return re.sub(r"^([.'])", r"\\&\1", escaped, flags=re.MULTILINE)


def man_page(pages: dict[str, str]) -> str:
    lines = [f".TH {NAME.upper()} 1", ".SH NAME", rf"{NAME} \- a replicated store for Redis clients"]
    for command, page in pages.items():
        lines.append(f".SH THE {command.upper()} COMMAND" if command else ".SH DESCRIPTION")
        for block in page.replace("./run", NAME).strip().split("\n\n"):
            if rows(block):
                for row in rows(block):
                    lines += [".TP", rf"\fB{roff(row.name)}\fR {roff(row.value)}", roff(row.text)]
            elif block.startswith(("usage:", "example:")):
                lines += [".PP", ".nf", roff(block), ".fi"]
            else:
                lines += [".PP", roff(block)]
    lines.append(".SH FILES")
    for path, text in [
        ("/etc/leasekv/server.conf", "the options of the systemd unit leasekv"),
        ("/var/lib/leasekv", "its data"),
        (f"/usr/share/doc/{NAME}", "how to monitor, update and back up the server, and how to replace members"),
    ]:
        lines += [".TP", f".I {roff(path)}", text]
    return "\n".join(lines)


def choices(pages: dict[str, str]) -> dict[str, list[Row]]:
    """Returns the completions for each subcommand. The last key is "": no subcommand, which runs a server."""
    server, member = rows(pages[""]), rows(pages["member"])
    shared = [row for row in server if row.name in ("--password-file", "--tls-ca", "--data")]
    commands = [Row(command, "", page.split(".")[0]) for command, page in pages.items() if command]
    return {"member": member + shared, "cluster": rows(pages["cluster"]), "": server + commands}


def options(words: dict[str, list[Row]], are_paths: bool) -> str:
    """Returns a shell pattern for options with a value: those that take a path if `are_paths`, otherwise the rest."""
    valued = [row for some in words.values() for row in some if row.name.startswith("--") and row.value]
    return "|".join(sorted({row.name for row in valued if (row.value in ("FILE", "DIR")) == are_paths}))


def bash(words: dict[str, list[Row]]) -> str:
    cases = "\n".join(
        f"        {command or '*'}) words='{' '.join(row.name for row in some)}' ;;" for command, some in words.items()
    )
    return f"""_leasekv_server() {{
    local words
    COMPREPLY=()
    case $3 in
        {options(words, True)}) compopt -o default; return ;;
        {options(words, False)}) return ;;
    esac
    case ${{COMP_WORDS[COMP_CWORD > 1]}} in
{cases}
    esac
    mapfile -t COMPREPLY < <(compgen -W "$words --help" -- "$2")
}}
complete -F _leasekv_server {NAME}"""


def zsh(words: dict[str, list[Row]]) -> str:
    cases = "\n".join(
        f"    {command or '*'}) choices=({shlex.join(f'{row.name}:{row.text}' for row in some)}) ;;"
        for command, some in words.items()
    )
    return f"""#compdef {NAME}
local -a choices
case $words[CURRENT-1] in
    {options(words, True)}) _files; return ;;
    {options(words, False)}) return ;;
esac
case ${{words[$((CURRENT > 2 ? 2 : 1))]}} in
{cases}
esac
_describe argument choices"""


def fish(words: dict[str, list[Row]]) -> str:
    lines = [f"complete -c {NAME} -f"]
    seen = "__fish_seen_subcommand_from"
    for command, some in words.items():
        condition = f"{seen} {command}" if command else f"not {seen} {' '.join(words)}"
        for row in some:
            value = {"": [], "FILE": ["-rF"], "DIR": ["-rF"]}.get(row.value, ["-x"])
            word = ["-l", row.name[2:], *value] if row.name.startswith("--") else ["-a", row.name]
            lines.append(shlex.join(["complete", "-c", NAME, "-n", condition, *word, "-d", row.text]))
    return "\n".join(lines)


def main() -> None:
    program, share = sys.argv[1:]
    pages = {
        command: subprocess.check_output([program, *command.split(), "--help"], text=True)
        for command in ("", "member", "cluster")
    }
    words = choices(pages)
    for name, text in [
        (f"man/man1/{NAME}.1", man_page(pages)),
        (f"bash-completion/completions/{NAME}", bash(words)),
        (f"zsh/vendor-completions/_{NAME}", zsh(words)),
        (f"fish/vendor_completions.d/{NAME}.fish", fish(words)),
    ]:
        path = Path(share, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
