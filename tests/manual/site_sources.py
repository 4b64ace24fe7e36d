"""Collects the sources of the site, for mdbook. See `site` in this folder.

The index in `docs` is the navigation. Further pages and files are taken if a page links to them.
"""

import re
import shutil
import sys
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
README = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
LOGO = ROOT / "server/console/icon.svg"
# A link into the repository: its text, path and anchor.
LINK = re.compile(r"\[([^]]*)\]\((?!\w+://)([^)#]+)([^)]*)\)")
# A picture in HTML, which the README needs to set sizes.
PICTURE = re.compile(r'<(?:img|source) [^>]*?src(?:set)?="([^"]+)"')
# Code can look like a link, as a generic function of Go does.
CODE_OR_LINK = re.compile(rf"(?ms:^```.*?^```)|{LINK.pattern}")


def navigation() -> list[str]:
    """Turns the parts (`##`), groups (`###`) and lists of the index into the lines of mdbook's summary."""
    lines, indent = ["[Overview](README.md)", "[All pages](docs/README.md)"], ""
    for line in INDEX.read_text().splitlines():
        mark, _, rest = line.partition(" ")
        if mark == "##":
            lines += ["", f"# {rest}"]
            indent = ""
        elif mark == "###":
            lines.append(f"- [{rest}]()")
            indent = "  "
        elif mark == "-" and (link := LINK.match(rest)):
            lines.append(f"{indent}- [{link[1]}]({(INDEX.parent / link[2]).resolve().relative_to(ROOT)})")
    return lines


def look_of_the_console() -> str:
    """Returns the console's colours and logo as variables for `site.css`."""
    colours = re.findall(r"--\w+: light-dark\(.*\);", (ROOT / "server/console/style.css").read_text())
    return "\n".join([":root {", *colours, f'--logo: url("data:image/svg+xml,{quote(LOGO.read_text())}");', "}", ""])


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
    for picture in PICTURE.findall(page):
        copy((file.parent / picture).resolve(), output, pages)


def main(book: Path) -> None:
    pages: dict[Path, str] = {}
    copy(README, book / "src", pages)
    summary = "\n".join(navigation())
    further = [f"  - [{title}]({path})" for path, title in sorted(pages.items()) if f"({path})" not in summary]
    (book / "src" / "SUMMARY.md").write_text("\n".join([summary, "- [Further pages]()", *further, ""]))
    (book / "console.css").write_text(look_of_the_console())
    (book / "theme").mkdir()
    shutil.copy(LOGO, book / "theme/favicon.svg")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
