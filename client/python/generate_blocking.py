"""Derives the blocking interface from the one for asyncio: `generate_blocking.py [--check]`.

The modules in `raftkv/_blocking` are those of `raftkv/_asyncio` without `async` and `await`. All that really differs is
in the two modules `runtime`, which are written by hand. The result is committed, so that type checkers, debuggers and
installations from git see ordinary source. It needs `ruff` on the PATH.
"""

import re
import subprocess
import sys
from pathlib import Path

PACKAGE = Path(__file__).parent / "raftkv"
WRITTEN_BY_HAND = {"__init__.py", "runtime.py"}
REPLACEMENTS = {
    r"\b(async|await) ": "",
    r"\b(Abstract|Stop)?Async(?=[A-Z])": r"\1",
    r"\bAwaitable\[(\w+)\]": r"\1",
    r"\bAwaitable, ": "",
    r"\bGenerator\[(.*), None\]": r"Generator[\1, None, None]",
    r"\basynccontextmanager\b": "contextmanager",
    r"\baclosing\b": "closing",
    r"\b__a(enter|exit|iter|next)__\b": r"__\1__",
}


def blocking_form(source: Path) -> str:
    text = source.read_text()
    for pattern, replacement in REPLACEMENTS.items():
        text = re.sub(pattern, replacement, text)
    text = f"# Generated from _asyncio/{source.name} by generate_blocking.py. Edit that file instead.\n{text}"
    for command in (["check", "--select=I,SIM117", "--fix-only"], ["format"]):
        ruff = ["ruff", *command, "--quiet", "--no-cache", f"--stdin-filename={source}"]
        text = subprocess.run(ruff, input=text, text=True, check=True, stdout=subprocess.PIPE).stdout
    return text


def main(arguments: list[str]) -> None:
    if arguments not in ([], ["--check"]):
        sys.exit(__doc__)
    for source in sorted((PACKAGE / "_asyncio").glob("*.py")):
        if source.name in WRITTEN_BY_HAND:
            continue
        target, text = PACKAGE / "_blocking" / source.name, blocking_form(source)
        if not arguments:
            target.write_text(text)
        elif not target.exists() or target.read_text() != text:
            sys.exit(f"{target} is outdated: edit {source}, and run tests/clients/run --write")


if __name__ == "__main__":
    main(sys.argv[1:])
