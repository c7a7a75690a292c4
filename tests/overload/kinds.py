"""The kinds of request: what each needs on the node, and the requests themselves."""

import itertools
import json
import threading
from abc import ABC, abstractmethod
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from caller import Caller
from nodes import AS_ADMIN, Nodes
from payloads import (
    CONTENT_TYPES,
    JSON,
    LONGEST_DIRECTORY,
    LONGEST_VALUE,
    MESSAGE_SIZE,
    TEXT,
    accepting_only,
    letters,
    longest_content_type,
    payload,
    with_longest_head,
)
from settings import MIB
from testkit.client import Reply
from testkit.producer import Producer
from wire import Headers, Request

# Just within what docs/limits.md calls a small append.
SMALL = 60_000
NDJSON = (("content-type", "application/x-ndjson"),)


class Kind(ABC):
    # Enough for their requests to exceed the limit together.
    clients: int
    # On HTTP/2. Uploads need so many for the windows of their connections to exceed the limit.
    connections = 80
    # Fills the query of the longest requests.
    padding_parameter = "padding"
    # How the official client reads beside the load. See witness.js.
    mode: str | None = None

    def __init__(self, is_longest: bool) -> None:
        self.is_longest = is_longest
        self.directory = LONGEST_DIRECTORY if is_longest else "/load"
        # The requests that the clients take in turn.
        self.variants: list[Request] = []

    @abstractmethod
    def prepare(self, nodes: Nodes) -> None:
        """Creates the streams, and fills `variants`."""

    def feed(self, should_stop: threading.Event) -> int | None:
        """Appends for live readers, if there are any, and returns the acknowledged bytes."""
        return None

    def variant(self, number: int) -> Request:
        return self.variants[number % len(self.variants)]

    def request(self, number: int) -> Request:
        request = self.variant(number)
        return with_longest_head(request, self.padding_parameter) if self.is_longest else request

    def typed(self, content_type: str) -> Headers:
        return (("content-type", longest_content_type(content_type) if self.is_longest else content_type),)

    def create_all(self, nodes: Nodes, names: list[str], content_type: str) -> None:
        def create(share: list[str]) -> None:
            with closing(nodes.caller()) as caller:
                for name in share:
                    caller.call("PUT", name, dict(self.typed(content_type)))

        # Concurrent creates share their commits.
        threads = 32
        with ThreadPoolExecutor(threads) as executor:
            list(executor.map(create, [names[first::threads] for first in range(threads)]))


class Append(Kind):
    clients = 7_000
    sizes: tuple[int, ...] = (SMALL,)
    streams_per_type = 4

    def prepare(self, nodes: Nodes) -> None:
        for type_number, content_type in enumerate(CONTENT_TYPES):
            names = [f"{self.directory}/{type_number}-{number}" for number in range(self.streams_per_type)]
            self.create_all(nodes, names, content_type)
            for size in self.sizes:
                body = payload(content_type, size)
                self.variants += [Request("POST", name, self.typed(content_type), body) for name in names]

    def variant(self, number: int) -> Request:
        request = super().variant(number)
        if not self.is_longest:
            return request

        name = str(number).rjust(LONGEST_VALUE, "p")
        producer = ("producer-id", name), ("producer-epoch", "0"), ("producer-seq", "0")
        return Request(request.method, request.target, request.headers + producer, request.body)


class LargeAppend(Append):
    clients = 1_500
    # The node's ways of reading and splitting a body change at 64 KiB, 1 MiB and 4 MiB. It accepts 16 MiB.
    sizes = (MIB // 2, 3 * MIB, 15 * MIB)
    streams_per_type = 1


class Batch(Kind):
    clients = 1_200

    def prepare(self, nodes: Nodes) -> None:
        self.create_all(nodes, [f"{self.directory}/{number}" for number in range(200)], TEXT)
        self.variants = [
            self.batch(streams=200, text_size=1_000),
            self.batch(streams=200, text_size=1),
            self.batch(streams=20, text_size=1_000),
            # Most of these streams are missing.
            self.batch(streams=1_000, text_size=1),
        ]

    def batch(self, streams: int, text_size: int) -> Request:
        text = letters(text_size).decode()
        entries = [json.dumps({"stream": str(number % streams), "text": text}) for number in range(1_000)]
        return Request("POST", f"{self.directory}/__ds/appends", NDJSON, "\n".join(entries).encode())


class Create(Kind):
    clients = 7_000

    def prepare(self, nodes: Nodes) -> None:
        self.variants = [Request("PUT", self.directory, self.typed(it), payload(it, SMALL)) for it in CONTENT_TYPES]

    def variant(self, number: int) -> Request:
        request = super().variant(number)
        return Request(request.method, f"{request.target}/{number}", request.headers, request.body)


class Read(Kind):
    """Reads of a history that is twice as large as the node's caches."""

    connections = 8
    streams = 6
    pieces = 32
    piece_size = MIB // 4

    def write_history(self, nodes: Nodes) -> list[tuple[Producer, list[str]]]:
        """Returns each stream with the offsets of its pieces."""

        def write(number: int) -> tuple[Producer, list[str]]:
            content_type = CONTENT_TYPES[number % len(CONTENT_TYPES)]
            with closing(nodes.caller()) as caller:
                producer, offsets = Producer(caller, f"{self.directory}/{number}", content_type), []
                for piece in range(self.pieces):
                    offsets.append(producer.tail)
                    producer.append(payload(content_type, self.piece_size, seed=number * self.pieces + piece))
            return producer, offsets

        with ThreadPoolExecutor(self.streams) as executor:
            return list(executor.map(write, range(self.streams)))

    def reads_of(self, history: list[tuple[Producer, list[str]]], query: str, encodings: list[str]) -> list[Request]:
        """Reads from distinct offsets of all streams, which alternate with reads of one stream from its start."""

        def read(name: str, offset: str, pieces: int, encoding: str) -> Request:
            size = pieces * self.piece_size // (1 if encoding == "identity" else 2)
            target = f"{name}?offset={offset}{query}"
            return Request("GET", target, accepting_only(encoding), response_size=size)

        reads = []
        for piece in range(self.pieces // 2):
            for number, (producer, offsets) in enumerate(history):
                encoding = encodings[(piece + number // 2) % len(encodings)]
                # A long-poll may end at a stored piece of 4 MiB, so count no more than that.
                pieces = self.pieces // 2
                reads.append(read(producer.name, offsets[piece], pieces, encoding))
                reads.append(read(history[0][0].name, "-1", pieces, encoding))
        return reads


class CatchUp(Read):
    clients = 1_500
    mode = "catch-up"

    def prepare(self, nodes: Nodes) -> None:
        history = self.write_history(nodes)
        self.variants = self.reads_of(history, "", ["identity", "gzip", "zstd"])

        messages = 2 * MIB // MESSAGE_SIZE
        for producer, _ in history:
            if producer.content_type in (TEXT, JSON):
                target = f"{producer.name}?offset=-1&tail={messages}"
                self.variants.insert(0, Request("GET", target, response_size=MIB))


class Live(Read):
    """Half of the readers are behind. The others wait at the tail: of one stream together, or each of its own."""

    clients = 2_000
    lone_streams = 48
    feeder: Caller

    def prepare(self, nodes: Nodes) -> None:
        history = self.write_history(nodes)
        behind = self.reads_of(history, f"&live={self.mode}", ["identity", "gzip"])

        self.feeder = nodes.caller()
        self.shared = [producer for producer, _ in history[: len(CONTENT_TYPES)]]
        self.lone = [
            Producer(self.feeder, f"{self.directory}/lone-{number}", CONTENT_TYPES[number % len(CONTENT_TYPES)])
            for number in range(self.lone_streams)
        ]
        for request, producer in zip(behind, itertools.cycle(self.shared)):
            self.variants += [request, self.read_at_tail(producer)]

    def read_at_tail(self, producer: Producer) -> Request:
        return Request("GET", f"{producer.name}?offset={producer.tail}&live={self.mode}", waits=True)

    def variant(self, number: int) -> Request:
        # Each client's first request has its own number, so these streams have one reader.
        lone = self.clients - 1 - number
        return self.read_at_tail(self.lone[lone]) if 0 <= lone < len(self.lone) else super().variant(number)

    def feed(self, should_stop: threading.Event) -> int:
        # Readers share an append of up to 64 KiB, and read a larger one for themselves.
        sizes = [MIB, SMALL, SMALL, SMALL, SMALL]
        bodies = {(it, size): payload(it, size) for it in CONTENT_TYPES for size in set(sizes)}
        lone = itertools.cycle(self.lone)

        acknowledged = 0
        for turn in range(200):
            for number, producer in enumerate([*self.shared, next(lone), next(lone)]):
                body = bodies[producer.content_type, sizes[(turn + number) % len(sizes)]]
                # No retries: a node that is low on memory may refuse the large ones.
                reply = self.feeder.attempt("POST", producer.name, {"content-type": producer.content_type}, body)
                if isinstance(reply, Reply) and reply.status < 300:
                    acknowledged += len(body)
                if should_stop.wait(0.04):
                    return acknowledged
        return acknowledged


class LongPoll(Live):
    mode = "long-poll"


class Sse(Live):
    mode = "sse"


class Listing(Kind):
    clients = 1_000
    connections = 8
    padding_parameter = "after"
    rows = 1_000

    def create_rows(self, nodes: Nodes) -> list[str]:
        # Long enough for a page to be much larger than the socket buffers.
        width = 4 if self.is_longest else 600
        names = [f"{self.directory}/{number:0{width}}" for number in range(self.rows)]
        self.create_all(nodes, names, TEXT)
        return names

    def pages(self, path: str, headers: Headers, name_size: int) -> list[Request]:
        # Whole pages of the longest names have 5 MB, and would only keep the node's CPU busy.
        limits = [self.rows, *[self.rows // 10] * 7] if self.is_longest else [self.rows]
        prefix = f"{path}?prefix={self.directory}/"
        return [Request("GET", f"{prefix}&limit={it}", headers, response_size=it * name_size) for it in limits]

    def prepare(self, nodes: Nodes) -> None:
        self.variants = self.pages("/__ds/streams", (), len(self.create_rows(nodes)[0]))


class PublicAdmin(Listing):
    connections = 80

    def prepare(self, nodes: Nodes) -> None:
        name = self.create_rows(nodes)[0]
        with closing(nodes.caller()) as caller:
            caller.call("POST", name, {"content-type": TEXT}, payload(TEXT, MIB))

        tail = json.dumps({"stream": name}).encode()
        others = [
            Request("POST", "/__ds/admin/tail", (AS_ADMIN,), tail, response_size=SMALL),
            # JSON may end with white space. The admin API accepts 8 MiB.
            Request("POST", "/__ds/admin/tail", (AS_ADMIN,), tail.ljust(8 * MIB), response_size=SMALL),
            Request("GET", "/__ds/metrics", (AS_ADMIN,)),
            Request("GET", "/__ds/admin/openapi/admin", (AS_ADMIN,)),
        ]
        pages = self.pages("/__ds/admin/streams", (AS_ADMIN,), len(name))
        for page, other in itertools.product(pages, others):
            self.variants += [page, other]


KINDS: dict[str, type[Kind]] = {
    "append": Append,
    "large-append": LargeAppend,
    "batch": Batch,
    "create": Create,
    "catch-up": CatchUp,
    "long-poll": LongPoll,
    "sse": Sse,
    "listing": Listing,
    "admin": PublicAdmin,
}
