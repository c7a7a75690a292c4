"""Finds what earlier releases already pin, so that a recording keeps only its additions."""

import filecmp
import shutil
from pathlib import Path


def fixtures(out: Path, name: str) -> list[Path]:
    """The fixtures of that name in the directories beside `out`."""
    return [path for path in out.parent.glob(f"*/{name}") if not path.is_relative_to(out)]


def lines(out: Path, name: str) -> set[str]:
    return {line.strip() for path in fixtures(out, name) for line in path.read_text().splitlines()}


def remove_repeated(out: Path) -> None:
    for name in ("routes.txt", "metrics.txt"):
        if (path := out / name).exists():
            known = lines(out, name)
            path.write_text("".join(f"{line}\n" for line in path.read_text().splitlines() if line not in known))
    for name in ("policy", "wit"):
        files = [str(path.relative_to(out / name)) for path in (out / name).rglob("*") if path.is_file()]
        if any(filecmp.cmpfiles(out / name, old, files, shallow=False)[0] == files for old in fixtures(out, name)):
            shutil.rmtree(out / name)
