"""Takes commands from the manual, so that the checks run what a reader would type."""

import re
import textwrap
from collections.abc import Mapping
from pathlib import Path

from checks import ROOT, run
from testkit.waiting import PATIENCE, expect


def block(page: str, text: str) -> str:
    """The only code block of `docs/PAGE` that contains `text`."""
    source = (ROOT / "docs" / page).read_text()
    blocks = re.findall(r"^ *```\w*\n(.*?)^ *```$", source, re.MULTILINE | re.DOTALL)
    found = [textwrap.dedent(it) for it in blocks if text in it]
    expect(len(found) == 1, f"docs/{page} has {len(found)} code blocks with {text!r}, expected one")
    return found[0]


def command(page: str, text: str) -> str:
    """The first command of that block that contains `text`."""
    lines = block(page, text).replace("\\\n", "").splitlines()
    return next(line for line in lines if text in line)


def fill(script: str, values: Mapping[str, str]) -> str:
    """Replaces the manual's example values, each of which must occur."""
    for example in values:
        expect(example in script, f"the manual no longer has {example!r} in:\n{script}")
    pattern = "|".join(re.escape(example) for example in sorted(values, key=len, reverse=True))
    return re.sub(pattern, lambda match: values[match[0]], script) if values else script


def shell(script: str, cwd: Path, env: Mapping[str, str] | None = None, timeout: float = 2 * PATIENCE) -> str:
    """Runs commands until one fails, and returns their standard output."""
    return run("bash", "-euo", "pipefail", "-c", script, cwd=cwd, env=env, timeout=timeout)
