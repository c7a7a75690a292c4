"""Writes the licence notices of everything that the binary contains to the directory in the first argument.

A crate's declared licence is not enough: bundled C libraries have their own, and Apache-2.0 requires NOTICE files.
So this copies the licence files at any depth of each crate. Run it from the repository root.
"""

import json
import re
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

LICENCE_FILE = re.compile(r"(?!.*\.rs$)(licen[cs]e|unlicense|copying|copyright|notice)", re.IGNORECASE)
DASHBOARD = Path("host/admin/dashboard")
INTRODUCTION = """\
Third-party software in Headwater

The first part lists the components and the address of their unmodified source. The second has their licences and
notices, each below the components that it belongs to. Where a component offers a choice of licences, all are
reproduced. LICENSE-RUST.html has the notices of the Rust standard library and its dependencies.
"""

# The line that describes a component, and its licence texts by heading.
Component = tuple[str, dict[str, str]]


def run(*command: str) -> str:
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"cannot collect the licence notices: `{' '.join(command)}` failed")
    return result.stdout


def linked_crates(*selection: str) -> set[tuple[str, str]]:
    """Returns names and versions. Build scripts and macros run only in the compiler."""
    tree = run("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *selection)
    return set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))


def standard_texts(component: str, expression: str, rust_docs: Path) -> dict[str, str]:
    """Returns the toolchain's copies of the licences in an SPDX expression."""
    texts = {}
    for licence in sorted(set(re.findall(r"[\w.-]+", expression)) - {"AND", "OR", "WITH"}):
        file = rust_docs / "licenses" / f"{licence}.txt"
        if not file.is_file():
            sys.exit(
                f"cannot collect the licence notices: {component} has no licence file, and the toolchain has no "
                f"text of {licence}; use a version that includes one"
            )
        texts[f"{component}: {licence}"] = file.read_text("utf-8")
    return texts


def crates(rust_docs: Path) -> Iterator[Component]:
    policies = json.loads(Path("guest/prebuilt/manifest.json").read_bytes())["policies"]
    linked = linked_crates("--package=headwater")
    linked |= linked_crates("--target=wasm32-unknown-unknown", *(f"--package={name}" for name in policies))
    for package in json.loads(run("cargo", "metadata", "--locked", "--format-version=1"))["packages"]:
        name, version, licence = package["name"], package["version"], package["license"]
        # Workspace members have no source.
        if (name, version) not in linked or package["source"] is None:
            continue
        component, root = f"{name} {version}", Path(package["manifest_path"]).parent
        files = sorted(file for file in root.rglob("*") if LICENCE_FILE.match(file.name) and file.is_file())
        texts = {f"{component}: {file.relative_to(root)}": file.read_text("utf-8", "replace") for file in files}
        line = f"{component} ({licence}) https://crates.io/crates/{name}/{version}"
        if not any(file.parent == root for file in files):
            texts |= standard_texts(component, licence, rust_docs)
            line += f"\n    By {', '.join(package['authors']) or f'the authors of {name}'}"
        yield line, texts


def dashboard_packages() -> Iterator[Component]:
    """The bundle begins with each package's licence, so this needs no `npm install`."""
    bundle = (DASHBOARD / "dist/app.js").read_text("utf-8")
    banners = dict(re.findall(r"^/\*! (\S+)\n(.*?)^\*/", bundle, re.MULTILINE | re.DOTALL))
    for path, package in json.loads((DASHBOARD / "package-lock.json").read_bytes())["packages"].items():
        if not path or package.get("dev"):
            continue
        name, version = path.rpartition("node_modules/")[2], package["version"]
        if name not in banners:
            sys.exit(f"cannot collect the licence notices: the dashboard lacks that of {name}; add it in build.js")
        line = f"{name} {version} ({package['license']}) https://www.npmjs.com/package/{name}/v/{version}"
        yield line, {f"{name} {version}: LICENSE": banners[name]}


def main(directory: Path) -> None:
    rust_docs = Path(run("rustc", "--print=sysroot").strip(), "share/doc/rust")
    library = rust_docs / "COPYRIGHT-library.html"
    if not library.is_file():
        sys.exit(f"cannot collect the licence notices: {library} is missing; use a toolchain from rustup")
    shutil.copyfile(library, directory / "LICENSE-RUST.html")
    name, licence = "Rust standard library", "(MIT OR Apache-2.0) AND Unicode-3.0"
    rust = f"{name} ({licence}) https://github.com/rust-lang/rust", standard_texts(name, licence, rust_docs)
    components = [rust, *crates(rust_docs), *dashboard_packages()]

    headings: defaultdict[str, list[str]] = defaultdict(list)
    for _, texts in components:
        for heading, text in texts.items():
            headings[text.strip("\n")].append(heading)
    parts = [INTRODUCTION, *(line for line, _ in components)]
    for text, names in headings.items():
        parts += ["", "=" * 80, *names, "-" * 80, text]
    (directory / "LICENSE-THIRD-PARTY.txt").write_text("\n".join(parts) + "\n", "utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
