"""Collects the sources of the site, for mdbook. See `site` in this folder.

The table of pages in the README is the navigation. Further pages and files are taken if a page links to them.
"""

import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
README = ROOT / "README.md"
# A link into the repository: its text, path and anchor.
LINK = re.compile(r"\[([^]]*)\]\((?!\w+://)([^)#]+)([^)]*)\)")
# Code can look like a link, as a generic function of Go does.
CODE_OR_LINK = re.compile(rf"(?ms:^```.*?^```)|{LINK.pattern}")


def navigation() -> list[str]:
    """Turns the rows `| PART | LINKS |` and `| PART: GROUP | LINKS |` into the lines of mdbook's summary."""
    lines = ["[Overview](README.md)"]
    table = README.read_text().split("\n## Documentation\n")[1]
    for label, links in re.findall(r"^\| (.+?) \| (\[.*) \|$", table, re.MULTILINE):
        part, _, group = label.partition(": ")
        if f"# {part}" not in lines:
            lines += ["", f"# {part}"]
        if group:
            lines.append(f"- [{group[0].upper()}{group[1:]}]()")
        lines += [f"{'  ' if group else ''}- [{title}]({path})" for title, path, _ in LINK.findall(links)]
    return lines


def copy(file: Path, output: Path, pages: dict[Path, str]) -> None:
    """Copies a file and all that it links to. Adds each page with its title to `pages`."""
    destination = output / file.relative_to(ROOT)
    if destination.exists():
        return
    destination.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(file, destination)
    if file.suffix != ".md":
        return

    def follow(link: re.Match[str]) -> str:
        text, path, anchor = link.groups()
        if path is None:
            return link[0]
        if not (file.parent / path).exists():
            sys.exit(f"{file.relative_to(ROOT)} links to {path}, which does not exist")
        # A site has no listings of folders, so a link to a folder leads to its README, or becomes text.
        if (file.parent / path).is_dir():
            path += "/README.md"
            if not (file.parent / path).exists():
                return text
        copy((file.parent / path).resolve(), output, pages)
        return f"[{text}]({path}{anchor})"

    page = file.read_text()
    pages[file.relative_to(ROOT)] = page.partition("\n")[0].removeprefix("# ")
    destination.write_text(CODE_OR_LINK.sub(follow, page))


def main(output: Path) -> None:
    pages: dict[Path, str] = {}
    copy(README, output, pages)
    summary = "\n".join(navigation())
    further = [f"  - [{title}]({path})" for path, title in sorted(pages.items()) if f"({path})" not in summary]
    (output / "SUMMARY.md").write_text("\n".join([summary, "- [Further pages]()", *further, ""]))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
