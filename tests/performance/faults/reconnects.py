"""reconnects.py HOST PORT AUTHORITY: 5,000 clients connect with TLS at once, and close after the handshake."""

import asyncio
import ssl
import sys

CLIENTS = 5000


async def main(host: str, port: str, authority: str) -> None:
    context = ssl.create_default_context(cafile=authority)

    async def connect() -> None:
        _, writer = await asyncio.open_connection(host, port, ssl=context)
        writer.close()

    failures = await asyncio.gather(*(connect() for _ in range(CLIENTS)), return_exceptions=True)
    assert None in failures, f"no handshake succeeded: {failures[0]!r}"


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
