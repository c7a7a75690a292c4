"""Writes the npm packages: `headwater`, with the launcher and the test helper, and its peer with the binary."""

import gzip
import io
import json
import tarfile
from typing import Any

from release_tree import DEPLOY, LICENCE_FILES, Release

CPUS = {"x86_64": "x64", "aarch64": "arm64"}


def write(release: Release, manifest: dict[str, Any], files: dict[str, bytes], program: str) -> None:
    manifest = {"name": manifest["name"], "version": release.version, "license": release.licence} | manifest
    files = {"package.json": (json.dumps(manifest, indent=2) + "\n").encode()} | files
    path = release.output / f"{manifest['name']}-{release.version}.tgz"
    with (
        gzip.GzipFile(path, "wb", compresslevel=6, mtime=release.timestamp) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for name, contents in files.items():
            entry = tarfile.TarInfo(f"package/{name}")
            entry.size, entry.mtime, entry.mode = len(contents), release.timestamp, 0o755 if name == program else 0o644
            archive.addfile(entry, io.BytesIO(contents))


def write_launcher(release: Release, binary_package: str) -> None:
    source = DEPLOY / "npm"
    manifest = json.loads((source / "package.json").read_bytes())
    # It only prevents publishing the source directory, which has no version.
    del manifest["private"]
    # Yarn and pnpm ask the registry for any other kind of dependency, even if its file is installed with this one.
    manifest["peerDependencies"] = {binary_package: release.version}
    manifest["peerDependenciesMeta"] = {binary_package: {"optional": True}}
    files = {name: (source / name).read_bytes() for name in manifest["files"]}
    write(release, manifest, files | release.read("LICENSE"), manifest["bin"]["headwater"])


def write_binary(release: Release, name: str, cpu: str) -> None:
    manifest = {
        "name": name,
        "description": f"The binary of the package headwater, for Linux on {cpu}.",
        "os": ["linux"],
        "cpu": [cpu],
        "libc": ["glibc"],
        # Read by the launcher.
        "glibc": release.glibc,
        # Yarn would otherwise keep the binary in a zip file.
        "preferUnplugged": True,
    }
    write(release, manifest, release.read("headwater", *LICENCE_FILES), "headwater")


def main(release: Release) -> None:
    cpu = CPUS[release.machine]
    name = f"headwater-linux-{cpu}"
    write_launcher(release, name)
    write_binary(release, name, cpu)


if __name__ == "__main__":
    main(Release.from_arguments())
