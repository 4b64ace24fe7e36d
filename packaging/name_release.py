#!/usr/bin/env python3
"""Fills the real names into a copy of a page, and drops its notes that nothing is published.

In the README, the installation of a package replaces the build from source.

Usage: packaging/name_release.py PAGE OWNER/NAME REGISTRY VERSION
"""

import re
import sys
from pathlib import Path

INSTALLATION = """\
Install raftkv and start a local cluster of three nodes, on Linux or [macOS](docs/start/install.md#macos).
There are also [packages for npm and Debian, images and a Helm chart](docs/start/install.md).

```sh
uv tool install raftkv-server==VERSION && raftkv dev
```
"""


def name_release(page: Path, repository: str, registry: str, version: str) -> None:
    text = re.sub(r"<!-- unpublished -->.*?<!-- end -->\n", "", page.read_text(), flags=re.DOTALL)
    text = re.sub(r"<!-- from source -->.*?<!-- end -->\n", INSTALLATION, text, flags=re.DOTALL)
    text = text.replace("with `pip install ./client/python`", "with `pip install raftkv`")
    names = {"ghcr.io/OWNER": registry, "OWNER/REPOSITORY": repository, "VERSION": version}
    page.write_text(re.sub("|".join(map(re.escape, names)), lambda name: names[name[0]], text))


if __name__ == "__main__":
    name_release(Path(sys.argv[1]), *sys.argv[2:])
