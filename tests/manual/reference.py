"""Makes the reference pages from the help of the programs. See `reference` in this folder."""

import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

NOTICE = "<!-- Generated from --help. Change the declarations, and run tests/manual/reference --write. -->"

SETTINGS = f"""\
# Settings of the server
{NOTICE}

This page has the text of `raftkv --help`. Each setting of a node is a flag such as `--data-dir`, a variable such as
`RAFTKV_DATA_DIR`, and a key such as `data-dir` in a file.
[deployment.md](../../docs/operations/deployment.md#settings) says which source wins, and
[Settings of etcd](../../docs/etcd/settings.md) has the flags of `raftkv etcd`."""

KVCTL = f"""\
# Commands of kvctl
{NOTICE}

This page has the `--help` of each command. The global options apply to all of them.
[The guide to kvctl](../../docs/applications/clients.md#kvctl) is an introduction."""

# `help` only repeats --help, and the flags of `raftkv etcd` have a page of their own.
LEFT_OUT = {"help", "etcd"}

# The first line of a flag or an argument: its form, and possibly the start of its description.
ENTRY = re.compile(r" {2,6}([-<\[]\S*(?: \S+)*) *(.*)")
# The first line of a command in a list: its names, and the start of its summary.
COMMAND = re.compile(r"  ([a-z][a-z-]*(?:, [a-z-]+)*)  +(.*)")


@dataclass
class Help:
    """The parts of one help text. Tables map a heading to pairs of a name and its description."""

    about: list[str]
    usage: str
    commands: dict[str, list[tuple[str, str]]] = field(default_factory=dict)
    options: dict[str, list[tuple[str, str]]] = field(default_factory=dict)
    notes: str = ""


def read_help(directory: Path, words: list[str]) -> Help:
    # Neither a terminal nor the environment may change the text.
    text = subprocess.check_output(
        [*words, "--help"],
        executable=directory / {"raftkv": "server", "kvctl": "kvctl"}[words[0]],
        env={"COLUMNS": "100"},
        stdin=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )
    about, rest = re.sub(r" +\n", "\n", text).split("\n\nUsage: ", 1)
    usage, *sections = re.split(r"\n\n(?=\S)", rest.rstrip())
    parsed = Help(about.split("\n\n"), usage.replace("\n       ", "\n"))
    for number, section in enumerate(sections):
        heading, _, body = section.partition(":\n")
        if ENTRY.match(body):
            parsed.options[heading] = rows(ENTRY, body)
        elif COMMAND.match(body) and not parsed.options:
            parsed.commands[heading] = rows(COMMAND, body)
        else:
            parsed.notes = "\n\n".join(sections[number:])
            break
    return parsed


def rows(first_line: re.Pattern[str], body: str) -> list[tuple[str, str]]:
    found: list[tuple[str, str]] = []
    for line in body.splitlines():
        if start := first_line.fullmatch(line):
            found.append((start[1], start[2]))
        else:
            name, description = found.pop()
            found.append((name, f"{description}\n{line.strip()}"))
    return found


def prose(text: str) -> str:
    """Turns plain text into one line of Markdown, with flags as code."""
    parts = re.split(r"(`[^`]*`|(?<![\w-])--[a-z][a-z-]*[a-z])", " ".join(text.split()))
    parts[0::2] = [re.sub(r"[\\*<\[$]|(?<!\w)_", r"\\\g<0>", plain) for plain in parts[0::2]]
    parts[1::2] = [f"`{code.strip('`')}`" for code in parts[1::2]]
    return "".join(parts)


def sentences(text: str) -> str:
    """Joins the paragraphs, the values and the default of a description."""
    text = re.sub(r"\[default:\s([^]]*)\]", r"\n\nDefault: `\1`", text)
    text = re.sub(r"\[possible\svalues:\s([^]]*)\]", r"\n\nValues: \1", text)
    text = re.sub(r"\[env:\s(\w+)=?\]", r"\n\nVariable: `\1`", text)
    text = re.sub(r"\n- ([\w.-]+):", r"\n\n`\1`:", text.replace("Possible values:", ""))
    paragraphs = [prose(paragraph) for paragraph in text.split("\n\n") if paragraph.strip()]
    return " ".join(paragraph.removesuffix(".") + "." for paragraph in paragraphs)


def block(text: str) -> str:
    return f"```text\n{text}\n```"


def table(heading: str, cells: list[tuple[str, str]]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in cells]
    return "\n".join([f"| {heading} | meaning |", "|---|---|", *lines])


def describe(directory: Path, words: list[str], inherited: set[tuple[str, str]]) -> Iterator[str]:
    """Yields the paragraphs for a command and those below it, without the options that it inherits."""
    parsed, level = read_help(directory, words), "#" * max(2, len(words))
    yield f"{level} {' '.join(words)}"
    for paragraph in parsed.about:
        is_verbatim = paragraph.startswith("Example") or "\n " in paragraph
        yield block(paragraph) if is_verbatim else sentences(paragraph)
    yield block(parsed.usage)

    below = []
    for heading, commands in parsed.commands.items():
        links = []
        for names, summary in commands:
            command = [*words, names.split(",")[0]]
            if command[-1] not in LEFT_OUT:
                below.append(command)
                links.append((f"[`{names}`](#{'-'.join(command)})", sentences(summary)))
        yield table(heading.lower(), links)

    for heading, options in parsed.options.items():
        own = [row for row in options if row not in inherited and row[0] != "-h, --help"]
        if own and len(words) == 1:
            yield f"### {heading}"
        if own:
            cells = [(f"`{form}`", sentences(description)) for form, description in own]
            yield table("argument" if heading == "Arguments" else "flag", cells)
    if parsed.notes:
        yield block(parsed.notes)

    if len(words) == 1:
        inherited = {row for options in parsed.options.values() for row in options}
    for command in below:
        yield from describe(directory, command, inherited)


def main(programs: Path, output: Path) -> None:
    for name, program, head in [("settings.md", "raftkv", SETTINGS), ("kvctl.md", "kvctl", KVCTL)]:
        (output / name).write_text("\n\n".join([head, *describe(programs, [program], set())]) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
