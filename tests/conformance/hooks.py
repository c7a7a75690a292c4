"""Lets schemathesis generate policy uploads: random bytes, with or without a header."""

import schemathesis
from hypothesis import strategies

COMPONENT_HEADER = b"\0asm\x0d\0\x01\0"

schemathesis.openapi.media_type(
    "application/wasm",
    strategies.binary() | strategies.binary().map(lambda rest: COMPONENT_HEADER + rest),
)
