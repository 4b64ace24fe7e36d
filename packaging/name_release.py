#!/usr/bin/env python3
"""Fills the real names into a copy of the page on installation, and drops its notes that nothing is published.

Usage: packaging/name_release.py PAGE OWNER/NAME REGISTRY VERSION
"""

import re
import sys
from pathlib import Path


def name_release(page: Path, repository: str, registry: str, version: str) -> None:
    text = re.sub(r"<!-- unpublished -->.*?<!-- end -->\n", "", page.read_text(), flags=re.DOTALL)
    names = {"ghcr.io/OWNER": registry, "OWNER/REPOSITORY": repository, "VERSION": version}
    page.write_text(re.sub("|".join(map(re.escape, names)), lambda name: names[name[0]], text))


if __name__ == "__main__":
    name_release(Path(sys.argv[1]), *sys.argv[2:])
