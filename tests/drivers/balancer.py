"""A load balancer on localhost that relays connections to one gateway. Lasts until the end of standard input.

Usage: balancer.py GATEWAY PORT
"""

import asyncio
import contextlib
import sys

GATEWAY, PORT = sys.argv[1], int(sys.argv[2])


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


async def relay(client_reader: asyncio.StreamReader, client_writer: asyncio.StreamWriter) -> None:
    server_reader, server_writer = await asyncio.open_connection(GATEWAY, PORT)
    await asyncio.gather(copy(client_reader, server_writer), copy(server_reader, client_writer))


async def main() -> None:
    await asyncio.start_server(relay, "localhost", PORT)
    print("relaying", flush=True)
    await asyncio.to_thread(sys.stdin.read)


asyncio.run(main())
