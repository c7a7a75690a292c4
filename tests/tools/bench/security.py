"""The cost of tokens, TLS and forwarding for appends."""

from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import load
from compare import STREAMS, Variant, compare
from servers import Testbed
from settings import Row, Settings

# Tokens, TLS and forwarding. The first is the baseline and the second shows the noise.
TOKENS = (0, 0, 0), (0, 0, 0), (1, 0, 0)
TRANSPORTS = (0, 0, 0), (0, 0, 0), (0, 1, 0), (0, 0, 1), (1, 1, 1)


async def create_certificates(directory: Path) -> list[str]:
    """Returns the flags that enable TLS for clients and peers."""
    ca, ca_key, cert, key = (directory / n for n in ("ca", "ca-key", "cert", "key"))
    request = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec"]
    request += ["-pkeyopt", "ec_paramgen_curve:P-256"]
    await load.output(*request, "-subj", "/CN=ca", "-keyout", ca_key, "-out", ca)
    await load.output(
        *(*request, "-subj", "/CN=node", "-keyout", key, "-out", cert),
        *("-CA", ca, "-CAkey", ca_key, "-addext", "basicConstraints=CA:FALSE"),
        *("-addext", "subjectAltName=IP:127.0.0.1"),
    )
    files = f"tls-cert={cert}", f"tls-key={key}"
    return [f"--{p}{f}" for p in ("", "peer-") for f in files] + [f"--peer-tls-ca={ca}"]


async def start(
    testbed: Testbed, binary: Path, tokens: int, tls: int, forward: int
) -> Variant:
    flags = ["--routing=forward", f"--auth={'required' if tokens else 'none'}"]
    secret = testbed.path / "secret"
    flags += [f"--admin-token-file={secret}"] if tokens else []
    flags += await create_certificates(testbed.path) if tls else []
    nodes = await testbed.cluster(binary, 1 + forward, *flags, joining=["--slots=0"])
    headers = {}
    async with load.session() as http:
        if tokens:
            url = f"{nodes[0].admin}/admin/tokens"
            scope = {"prefixes": ["/"], "allow": ["create", "append"]}
            admin = {"content-type": "application/json", "authorization": f"Bearer {secret.read_text()}"}
            created = await http.post(url, json=scope, headers=admin, ssl=False)
            headers["authorization"] = f"Bearer {(await created.json())['token']}"
        for number in range(STREAMS):
            await http.put(f"{nodes[0].url}/s{number}", headers=headers, ssl=False)
    return Variant(nodes, headers)


async def costs(
    table: Sequence[tuple[int, int, int]], rounds: int, settings: Settings
) -> AsyncIterator[Row]:
    with ExitStack() as stack:
        variants = []
        for features in table:
            testbed = stack.enter_context(Testbed())
            variants.append(await start(testbed, settings.binary, *features))
        rows = await compare(variants, rounds, settings)
        for (tokens, tls, forward), row in zip(table, rows):
            yield {"tokens": tokens, "tls": tls, "forward": forward} | row
