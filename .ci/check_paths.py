"""Checks that the repository paths quoted in Markdown exist. Run it from the root, with the pages as arguments.

Code spans and blocks also hold URLs, object keys and the reader's own files, so only two kinds of word count:

- A path that starts with one of DIRECTORIES. It is relative to the root or to the page.
- The name of a Rust or Markdown file, such as `write/commit.rs`. It is the end of any file's path.

A path may contain `*`, `{one,other}` and upper-case placeholders, as in `host/NAME/`.

A link to a test, such as [`a_test_name`](file.rs), must lead to a file that contains the name.
"""

import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

DIRECTORIES = (".cargo/", ".ci/", ".config/", ".github/", "docs/", "guest/", "host/", "tests/", "wit/")
# The commands in the docs create these.
GENERATED = ("host/deploy/credentials",)
CODE = re.compile(r"(`+)(.+?)\1", re.DOTALL)
WORD = re.compile(r"(?:[\w./*@$~-]|\{[\w./,*-]+\})+")
SOURCE_FILE = re.compile(r"\w[\w./-]*\.(rs|md)")
ALTERNATIVES = re.compile(r"\{(.*?)\}")
PLACEHOLDER = re.compile(r"(?<=/)\$?[A-Z_]+(?=/|$)")
TEST_LINK = re.compile(r"\[`(\w+_\w+)`\]\(([\w./-]+\.(?:rs|py))\)")


def all_files() -> list[str]:
    files = [f"/{name}" for name in os.listdir()]
    for top in DIRECTORIES:
        for directory, children, names in os.walk(top):
            children[:] = [child for child in children if child not in ("node_modules", "target")]
            files.extend(f"/{Path(directory, name)}" for name in names)
    return files


def expand(word: str) -> Iterator[str]:
    braces = ALTERNATIVES.search(word)
    if braces is None:
        yield word
        return
    for alternative in braces[1].split(","):
        yield from expand(word[: braces.start()] + alternative + word[braces.end() :])


def quoted_words(text: str) -> Iterator[tuple[int, str]]:
    """Yields each word of the code spans and blocks, after its position in the text."""
    for code in CODE.finditer(text):
        for word in WORD.finditer(text, code.start(2), code.end(2)):
            for expanded in expand(word[0].removeprefix("./").rstrip(".")):
                yield word.start(), expanded


def is_missing(word: str, page: Path, files: list[str]) -> bool:
    if word.startswith(GENERATED) or "/node_modules" in word:
        return False
    if word.startswith(DIRECTORIES):
        pattern = PLACEHOLDER.sub("*", word)
        return not any(Path().glob(pattern)) and not any(page.parent.glob(pattern))
    if SOURCE_FILE.fullmatch(word):
        return not any(file.endswith(f"/{word}") for file in files)
    return False


def problems(page: Path, text: str, files: list[str]) -> Iterator[tuple[int, str]]:
    for position, word in quoted_words(text):
        if is_missing(word, page, files):
            yield position, f"no such file or directory: {word}"
    for link in TEST_LINK.finditer(text):
        name, path = link.groups()
        source = page.parent / path
        # The link checker reports a missing file.
        if source.is_file() and not re.search(rf"\b{name}\b", source.read_text(encoding="utf-8")):
            yield link.start(), f"{path} does not contain {name}"


def main() -> int:
    files = all_files()
    status = 0
    for page in map(Path, sys.argv[1:]):
        text = page.read_text(encoding="utf-8")
        for position, problem in problems(page, text, files):
            line = text.count("\n", 0, position) + 1
            print(f"{page}:{line}: {problem}", file=sys.stderr)
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
