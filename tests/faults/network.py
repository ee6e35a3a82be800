"""A cluster whose nodes talk through proxies, which can block or delay each link in either direction."""

import asyncio
import contextlib
import os
import random
import socket
import struct
import threading

from tests.harness.servers import FlareDB, free_ports

CHUNK_BYTES = 1 << 16
# The delay of a slow link in each direction.
SLOW_SECONDS = 0.05
# A lossy link drops this part of its packets.
# TCP sends each again after its shortest timeout, and holds back what follows.
LOSS, RETRANSMISSION_SECONDS = 0.1, 0.2


def socket_inode(local_port, remote_port):
    """The inode of the TCP socket with these ports on 127.0.0.1, or None. See sock_diag(7).

    /proc/net/tcp is too slow for this while clients reconnect in a loop: it then lists thousands of closed sockets.
    """
    netlink_sock_diag, sock_diag_by_family, nlm_f_request, all_bits = 4, 20, 1, 0xFFFFFFFF
    address = socket.inet_aton("127.0.0.1")
    request = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, all_bits)
    request += struct.pack(">HH16s16sIII", local_port, remote_port, address, address, 0, all_bits, all_bits)
    header = struct.pack("=IHHII", 16 + len(request), sock_diag_by_family, nlm_f_request, 0, 0)

    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, netlink_sock_diag) as kernel:
        kernel.send(header + request)
        answer = kernel.recv(4096)

    (kind,) = struct.unpack_from("=H", answer, 4)
    return struct.unpack_from("=I", answer, len(header) + 68)[0] if kind == sock_diag_by_family else None


class ProxiedCluster(FlareDB):
    """A cluster with network faults.

    A link is (sender, receiver); a proxy identifies the connecting node by the owner of its socket.
    """

    def reached_at(self):
        self.proxies = free_ports(len(self.grpc))
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        # One event for each link. Bytes pass while it is set.
        self.links = {}
        # For each slow or lossy link, a function that draws the delay of the next bytes.
        self.delays = {}
        # The seconds that all bytes between nodes are under way.
        self.latency = 0
        for n in range(len(self.grpc)):
            asyncio.run_coroutine_threadsafe(self.serve(n), self.loop).result()
        return list(self.proxies)

    def join(self):
        self.proxies += free_ports(1)
        asyncio.run_coroutine_threadsafe(self.serve(len(self.processes)), self.loop).result()
        return super().join()

    def advertised(self, n):
        return ["--advertise", f"127.0.0.1:{self.proxies[n]}"]

    def pd_leader(self):
        address = self.ctl("pd", "leader")["address"]
        return self.proxies.index(int(address.rsplit(":", 1)[1]))

    def __exit__(self, *stack):
        self.heal()
        super().__exit__(*stack)
        self.loop.call_soon_threadsafe(self.loop.stop)

    def add_latency(self, round_trip_ms):
        """Lengthens each round trip between nodes for good, without limiting throughput.

        Timers add up to 1 ms each way.
        """
        self.latency += round_trip_ms / 2000

    def cut(self, *links):
        """Holds back all bytes on these (sender, receiver) links until `heal`, as a partition does to TCP."""
        for link in links:
            self.loop.call_soon_threadsafe(self.link(*link).clear)

    def slow_down(self, *links):
        """Delays all bytes on these links until `heal`."""
        self.delays.update(dict.fromkeys(links, lambda: SLOW_SECONDS))

    def lose_packets(self, *links):
        """Delays some bytes on these links until `heal`, as lost packets do to TCP."""
        self.delays.update(dict.fromkeys(links, lambda: RETRANSMISSION_SECONDS * (random.random() < LOSS)))

    def heal(self):
        self.delays = {}
        for event in list(self.links.values()):
            self.loop.call_soon_threadsafe(event.set)

    def link(self, sender, receiver):
        if (sender, receiver) not in self.links:
            event = asyncio.Event()
            event.set()
            self.links[sender, receiver] = event
        return self.links[sender, receiver]

    async def serve(self, n):
        await asyncio.start_server(
            lambda reader, writer: self.connection(n, reader, writer), "127.0.0.1", self.proxies[n]
        )

    async def connection(self, n, reader, writer):
        dialler = self.owner(writer.get_extra_info("peername")[1], self.proxies[n])
        try:
            # A node whose outgoing link is cut cannot open a connection either.
            if dialler is not None:
                await self.link(dialler, n).wait()
            back, forth = await asyncio.open_connection("127.0.0.1", self.grpc[n])
        except OSError:
            writer.close()
            return
        ways = [self.pump(reader, forth, dialler, n), self.pump(back, writer, n, dialler)]
        await asyncio.gather(*ways, return_exceptions=True)

    async def pump(self, reader, writer, sender, receiver):
        is_between_nodes = sender is not None and receiver is not None

        def deliver(action, *arguments):
            if self.latency and is_between_nodes:
                self.loop.call_later(self.latency, lambda: writer.is_closing() or action(*arguments))
            else:
                action(*arguments)

        try:
            while chunk := await reader.read(CHUNK_BYTES):
                if is_between_nodes:
                    await self.link(sender, receiver).wait()
                if delay := self.delays.get((sender, receiver)):
                    await asyncio.sleep(delay())
                deliver(writer.write, chunk)
                await writer.drain()
        finally:
            deliver(writer.close)

    def owner(self, *ports):
        """The number of the node that owns the socket with this local and remote port, or None."""
        inode = socket_inode(*ports)
        for n, process in enumerate(self.processes):
            # A process may exit, or close a descriptor, at any time.
            with contextlib.suppress(OSError):
                for fd in os.scandir(f"/proc/{process.pid}/fd"):
                    with contextlib.suppress(OSError):
                        if os.readlink(fd.path) == f"socket:[{inode}]":
                            return n
        return None
