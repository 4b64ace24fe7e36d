#!/usr/bin/env python3
"""Builds the packages `raftkv-server` for pip and npm, which contain raftkv and kvctl.

A wheel is made for one platform. In npm, `raftkv-server` has only the launcher of packaging/npm, and depends optionally
on one package for each platform, of which npm installs the right one. No script runs at the installation.

If GITHUB_REPOSITORY is set, the packages link to that repository.
"""

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
import zipfile
from dataclasses import dataclass
from pathlib import Path

from licenses import notices

ROOT = Path(__file__).resolve().parents[1]
NAME = "raftkv-server"
SUMMARY = "The server of the distributed key-value store raftkv, and its command-line client kvctl."
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
REPOSITORY = os.environ.get("GITHUB_REPOSITORY")
README = (ROOT / "packaging/npm/README.md").read_bytes()
OWN_LICENCES = {path.name: path.read_bytes() for path in sorted(ROOT.glob("LICENSE-*"))}
# Only a debug build with the feature `simulation` contains the name of a planted bug.
PLANTED_BUG = b"X02_vote_before_sync"

# uvx runs the command that has the name of the package. The installer completes the first line.
ALIAS = b"""#!python
import os, sys
program = os.path.join(os.path.dirname(os.path.realpath(__file__)), "raftkv")
os.execv(program, [program, *sys.argv[1:]])
"""

Files = dict[str, bytes]


@dataclass(frozen=True)
class Platform:
    triple: str
    header: bytes
    """A pattern for the start of its programs: the format of the file, and the processor."""
    wheel_tag: str
    npm_os: str
    npm_cpu: str

    @property
    def npm_name(self) -> str:
        return f"{NAME}-{self.npm_os}-{self.npm_cpu}"


PLATFORMS = [
    Platform("x86_64-unknown-linux-gnu", rb"\x7fELF.{14}\x3e\x00", "manylinux_2_{glibc}_x86_64", "linux", "x64"),
    Platform("aarch64-unknown-linux-gnu", rb"\x7fELF.{14}\xb7\x00", "manylinux_2_{glibc}_aarch64", "linux", "arm64"),
    Platform("aarch64-apple-darwin", rb"\xcf\xfa\xed\xfe\x0c\x00\x00\x01", "macosx_11_0_arm64", "darwin", "arm64"),
]


def platform_of(program: bytes) -> Platform:
    for platform in PLATFORMS:
        if re.match(platform.header, program, re.DOTALL):
            return platform
    sys.exit(f"the programs are for none of these targets: {', '.join(one.triple for one in PLATFORMS)}")


def stripped(program: Path) -> bytes:
    """Drops the debug information. The symbol table stays for backtraces."""
    if not program.is_file():
        sys.exit(f"{program} is missing: run packaging/compile")
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory, program.name)
        subprocess.run(["strip", "-S", "-o", copy, program], check=True)
        return copy.read_bytes()


def below(folder: str, files: Files) -> Files:
    return {f"{folder}/{name}": content for name, content in files.items()}


def write_wheel(out: Path, platform: Platform, programs: Files, licences: Files) -> Path:
    # The programs name each version of the C library that they need.
    glibc = (int(minor) for program in programs.values() for minor in re.findall(rb"\0GLIBC_2\.(\d+)", program))
    tag = "py3-none-" + platform.wheel_tag.format(glibc=max(glibc, default=0))
    stem = f"{NAME.replace('-', '_')}-{VERSION}"
    metadata = [
        "Metadata-Version: 2.4",
        f"Name: {NAME}",
        f"Version: {VERSION}",
        f"Summary: {SUMMARY}",
        "License-Expression: MIT OR Apache-2.0",
        *(f"License-File: {name}" for name in licences),
        *([f"Project-URL: Source, https://github.com/{REPOSITORY}"] if REPOSITORY else []),
        "Description-Content-Type: text/markdown",
    ]
    scripts = below(f"{stem}.data/scripts", programs | {NAME: ALIAS})
    files = scripts | below(f"{stem}.dist-info/licenses", licences)
    files[f"{stem}.dist-info/METADATA"] = "\n".join([*metadata, "", ""]).encode() + README
    files[f"{stem}.dist-info/WHEEL"] = (
        f"Wheel-Version: 1.0\nGenerator: raftkv\nRoot-Is-Purelib: false\nTag: {tag}\n".encode()
    )
    record = ""
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        record += f"{name},sha256={digest},{len(content)}\n"
    files[f"{stem}.dist-info/RECORD"] = f"{record}{stem}.dist-info/RECORD,,\n".encode()

    path = out / f"{stem}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (0o100755 if name in scripts else 0o100644) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return path


def write_npm_package(out: Path, name: str, fields: dict[str, object], files: Files) -> Path:
    manifest = {"name": name, "version": VERSION, "description": SUMMARY, "license": "MIT OR Apache-2.0", **fields}
    if REPOSITORY:
        # Trusted publishing refuses a package that names another repository, or none.
        manifest["repository"] = {"type": "git", "url": f"git+https://github.com/{REPOSITORY}.git"}
    files = {"package.json": f"{json.dumps(manifest, indent=2)}\n".encode(), "README.md": README, **files}
    path = out / f"{name}-{VERSION}.tgz"
    with gzip.GzipFile(path, "wb", 6, mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
        for file, content in files.items():
            entry = tarfile.TarInfo(f"package/{file}")
            entry.size, entry.mode = len(content), 0o755 if file.startswith("bin/") else 0o644
            archive.addfile(entry, io.BytesIO(content))
    return path


def write_platform_packages(out: Path, binaries: Path, *, for_tests: bool) -> list[Path]:
    programs = {"raftkv": stripped(binaries / "server"), "kvctl": stripped(binaries / "kvctl")}
    if PLANTED_BUG in programs["raftkv"] and not for_tests:
        sys.exit(f"{binaries / 'server'} was built for tests and contains planted bugs: run packaging/compile")
    platform = platform_of(programs["raftkv"])
    licences = OWN_LICENCES | {"THIRD-PARTY-LICENSES": notices(platform.triple).encode()}
    # Yarn must unpack the package, or the programs cannot run.
    fields: dict[str, object] = {"os": [platform.npm_os], "cpu": [platform.npm_cpu], "preferUnplugged": True}
    if platform.npm_os == "linux":
        fields["libc"] = ["glibc"]
    return [
        write_wheel(out, platform, programs, licences),
        write_npm_package(out, platform.npm_name, fields, below("bin", programs) | licences),
    ]


def write_launcher(out: Path) -> Path:
    source = ROOT / "packaging/npm"
    script = "#!/usr/bin/env node\nrequire('../launcher.cjs').launch('PROGRAM');\n"
    files = {f"bin/{program}": script.replace("PROGRAM", program).encode() for program in ("raftkv", "kvctl")}
    fields: dict[str, object] = {
        # npx runs the command that has the name of the package.
        "bin": {NAME: "bin/raftkv", "raftkv": "bin/raftkv", "kvctl": "bin/kvctl"},
        "main": "index.cjs",
        "optionalDependencies": {platform.npm_name: VERSION for platform in PLATFORMS},
    }
    files |= {name: (source / name).read_bytes() for name in ("index.cjs", "launcher.cjs")}
    return write_npm_package(out, NAME, fields, files | OWN_LICENCES)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binaries", type=Path, help="directory with server and kvctl; omit it to build the launcher")
    parser.add_argument("--out", type=Path, default=ROOT / "target/packages", help="directory for the results")
    parser.add_argument("--for-tests", action="store_true", help="accept a server with planted bugs")
    arguments = parser.parse_args()
    if not re.fullmatch(r"\d+\.\d+\.\d+", VERSION):
        sys.exit(f"pip and npm spell the version {VERSION} differently: use three numbers")
    arguments.out.mkdir(parents=True, exist_ok=True)
    if arguments.binaries:
        print(*write_platform_packages(arguments.out, arguments.binaries, for_tests=arguments.for_tests), sep="\n")
    else:
        print(write_launcher(arguments.out))


if __name__ == "__main__":
    main()
