#!/usr/bin/env python3
"""Prints the licences of the code of others in raftkv, kvctl and kvbench.

Usage: packaging/licenses.py [TRIPLE]    (default: the target of this machine)

The texts come from the sources of the crates. Their subfolders are searched too, because that is where the licences of
bundled C code are, such as jemalloc and AWS-LC.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
LICENCE_FILE = re.compile(r"(licen[cs]e|unlicense|copying|copyright|notice)(?!.*\.(rs|py|sh|c|h|go)$)", re.IGNORECASE)
HEADER = """\
The programs of raftkv contain the following code of others, unchanged. The source of each crate is in Cargo's default
registry, under the name and the version given here.
"""
STANDARD_LIBRARY = "The standard library of Rust (MIT OR Apache-2.0), by the Rust Project Developers"

Crate = dict[str, Any]


def run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates(triple: str) -> list[Crate]:
    """Asks `cargo tree`, because `cargo metadata` also counts the features that only the tests turn on."""
    selection = "--package raftkv-server --package raftkv-client --edges normal,no-proc-macro --prefix none".split()
    tree = run("cargo", "tree", "--locked", "--color=never", "--target", triple, *selection)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", triple))
    crates = {(crate["name"], crate["version"]): crate for crate in metadata["packages"]}
    return [crates[key] for key in sorted(linked) if crates[key]["source"]]


def standard_text(expression: str) -> str:
    """Returns the text for a crate that names its licence, but has no file with it."""
    choices = re.split(r" OR |/", expression)
    if "Apache-2.0" in choices:
        return (ROOT / "LICENSE-APACHE").read_text()
    if "MIT" in choices:
        text = (ROOT / "LICENSE-MIT").read_text()
        return "Copyright (c) the authors named above\n\n" + text[text.index("Permission is hereby granted") :]
    if "0BSD" in choices:
        return "The licence 0BSD requires no notice."
    sys.exit(f"packaging/licenses.py: a crate has no licence file, and there is no standard text for {expression}")


def notices(triple: str) -> str:
    """Returns each distinct text once, below the crates that it covers."""
    covered: defaultdict[str, list[str]] = defaultdict(list)
    covered[standard_text("Apache-2.0").strip()].append(STANDARD_LIBRARY)
    for crate in linked_crates(triple):
        title = f"{crate['name']} {crate['version']} ({crate['license']})"
        folder = Path(crate["manifest_path"]).parent
        files = sorted(path for path in folder.rglob("*") if LICENCE_FILE.match(path.name) and path.is_file())
        for file in files:
            covered[file.read_text("utf-8", "replace").strip()].append(f"{title}: {file.relative_to(folder)}")
        if not any(file.parent == folder for file in files):
            authors = ", ".join(crate["authors"]) or "its authors"
            covered[standard_text(crate["license"]).strip()].append(f"{title}, by {authors}")
    sections = ("\n".join(["=" * 100, *titles, "-" * 100, text, ""]) for text, titles in covered.items())
    return "\n".join([HEADER, *sections])


if __name__ == "__main__":
    target = sys.argv[1] if len(sys.argv) > 1 else run("rustc", "--print", "host-tuple").strip()
    sys.stdout.buffer.write(notices(target).encode())
