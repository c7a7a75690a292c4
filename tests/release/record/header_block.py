"""Decodes HPACK header blocks (RFC 7541) whose names and values are printable ASCII."""

from collections.abc import Iterator
from itertools import islice

STATIC_TABLE = """
:authority :method=GET :method=POST :path=/ :path=/index.html :scheme=http :scheme=https :status=200 :status=204
:status=206 :status=304 :status=400 :status=404 :status=500 accept-charset accept-encoding=gzip,deflate
accept-language accept-ranges accept access-control-allow-origin age allow authorization cache-control
content-disposition content-encoding content-language content-length content-location content-range content-type
cookie date etag expect expires from host if-match if-modified-since if-none-match if-range if-unmodified-since
last-modified link location max-forwards proxy-authenticate proxy-authorization range referer refresh retry-after
server set-cookie strict-transport-security transfer-encoding user-agent vary via www-authenticate
"""
STATIC_ENTRIES = 61

# The Huffman code is canonical, so the symbols of each code length determine it.
SYMBOLS_BY_LENGTH = {
    5: "012aceiost",
    6: " %-./3456789=A_bdfghlmnpru",
    7: ":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: "&*,;XZ",
    10: '!"()?',
    11: "'+|",
    12: "#>",
    13: "\0$@[]~",
    14: "^}",
    15: "<`{",
    19: "\\",
}


def huffman(data: bytes) -> str:
    text, index, length = "", 0, 0
    for bit in "".join(f"{byte:08b}" for byte in data):
        index, length = 2 * index + int(bit), length + 1
        symbols = SYMBOLS_BY_LENGTH.get(length, "")
        if index < len(symbols):
            text, index, length = text + symbols[index], 0, 0
        else:
            index -= len(symbols)
    assert length < 8, "unsupported character in a header"
    return text


def integer(first: int, mask: int, rest: Iterator[int]) -> int:
    value = first & mask
    if value == mask:
        for position, byte in enumerate(rest):
            value += (byte & 0x7F) << (7 * position)
            if byte < 0x80:
                break
    return value


def string(rest: Iterator[int]) -> str:
    first = next(rest)
    data = bytes(islice(rest, integer(first, 0x7F, rest)))
    return huffman(data) if first & 0x80 else data.decode()


class Decoder:
    """The state of one direction of a connection. Eviction changes no index, so entries are never evicted."""

    def __init__(self) -> None:
        self.table = [entry.partition("=")[::2] for entry in STATIC_TABLE.split()]

    def decode(self, block: bytes) -> Iterator[tuple[str, str]]:
        rest = iter(block)
        for first in rest:
            if first & 0x80:
                yield self.table[integer(first, 0x7F, rest) - 1]
            elif first & 0xE0 == 0x20:
                integer(first, 0x1F, rest)  # Table size update.
            else:
                index = integer(first, 0x3F if first & 0x40 else 0x0F, rest)
                header = (self.table[index - 1][0] if index else string(rest), string(rest))
                if first & 0x40:
                    self.table.insert(STATIC_ENTRIES, header)
                yield header
