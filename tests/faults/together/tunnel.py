"""Lets a client without TLS, such as `flaredb workload`, reach the SQL port of a node that demands it."""

import asyncio
import contextlib
import ssl
import threading


async def copy(reader, writer):
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


@contextlib.contextmanager
def tunnel(cluster, n):
    """Yields a port on loopback whose connections go on to node `n` with direct TLS."""
    tls = ssl.create_default_context(cafile=cluster.certs / "ca.crt")
    tls.set_alpn_protocols(["postgresql"])

    async def forward(from_client, to_client):
        with contextlib.suppress(OSError), contextlib.closing(to_client):
            from_node, to_node = await asyncio.open_connection("127.0.0.1", cluster.sql[n], ssl=tls)
            await asyncio.gather(copy(from_client, to_node), copy(from_node, to_client))

    with asyncio.Runner() as runner:
        server = runner.run(asyncio.start_server(forward, "127.0.0.1", 0))
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            server.close()
