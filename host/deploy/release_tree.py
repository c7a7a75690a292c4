"""What the npm packages and the wheels are made from: the directory that becomes the tarball."""

import argparse
import os
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

DEPLOY = Path(__file__).parent
LICENCE_FILES = ("LICENSE", "LICENSE-THIRD-PARTY.txt", "LICENSE-RUST.html")
MACHINES = {"Advanced Micro Devices X86-64": "x86_64", "AArch64": "aarch64"}
# Every system with glibc has these, so a manylinux wheel may rely on them.
SYSTEM_LIBRARY = re.compile(r"(lib(c|m|dl|rt|pthread|util|gcc_s)|ld-linux-[\w-]+)\.so\.\d")
# Requirements that are not named after the glibc version that introduced them.
NAMED_REQUIREMENTS = {"ABI_DT_RELR": "2.36"}


@dataclass(frozen=True)
class Release:
    tree: Path
    output: Path
    version: str
    licence: str
    timestamp: int
    machine: str
    glibc: str

    @staticmethod
    def from_arguments() -> "Release":
        parser = argparse.ArgumentParser(description="A step of host/deploy/package.")
        parser.add_argument("tree", type=Path, help="directory with the binary and the licences")
        parser.add_argument("output", type=Path, help="directory to write to")
        arguments = parser.parse_args()
        package = tomllib.loads((DEPLOY / "../../Cargo.toml").read_text("utf-8"))["workspace"]["package"]
        machine, glibc = platform_of(arguments.tree / "headwater")
        timestamp = int(os.environ["SOURCE_DATE_EPOCH"])
        return Release(
            arguments.tree, arguments.output, package["version"], package["license"], timestamp, machine, glibc
        )

    def read(self, *names: str) -> dict[str, bytes]:
        return {name: (self.tree / name).read_bytes() for name in names}


def fail(cause: str) -> NoReturn:
    sys.exit(f"cannot build the npm packages and the wheels: {cause}")


def platform_of(binary: Path) -> tuple[str, str]:
    """Returns the binary's processor and the oldest glibc that can load it."""
    command = ["readelf", "--wide", "--file-header", "--dynamic", "--version-info", str(binary)]
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False, env=os.environ | {"LC_ALL": "C"})
    if result.returncode != 0:
        fail(f"readelf cannot read {binary}")
    [machine] = re.findall(r"Machine: +(.*)", result.stdout)
    if machine not in MACHINES:
        fail(f"the binary is for {machine}; build it on x86-64 or ARM64")
    for library in re.findall(r"\(NEEDED\).*\[(.*)\]", result.stdout):
        if not SYSTEM_LIBRARY.fullmatch(library):
            fail(f"the binary needs {library}, which users may lack; link it statically")
    versions = []
    for name in re.findall(r"Name: GLIBC_(\S+)", result.stdout):
        version = re.match(r"(\d+)\.(\d+)", NAMED_REQUIREMENTS.get(name, name))
        if version is None:
            fail(f"the binary needs GLIBC_{name}; add its glibc version to NAMED_REQUIREMENTS in {__file__}")
        versions.append((int(version[1]), int(version[2])))
    if not versions:
        fail("the binary does not use glibc; build it for a -linux-gnu target")
    major, minor = max(versions)
    return MACHINES[machine], f"{major}.{minor}"
