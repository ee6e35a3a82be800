"""FlareDB's KV service and etcd behind one interface. Each call goes to the next of three nodes."""

import contextlib
import functools
import itertools
import pathlib
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Protocol

import grpc

from tests.harness import systems
from tests.harness.servers import READY_SECONDS, cpu_seconds, free_ports

NODES = 3
NAMESPACE = "bench"
# The `target` of a comparison in etcd that looks at the value.
ETCD_VALUE = 3

Pairs = Mapping[bytes, bytes]


class Store(Protocol):
    name: str

    def cpu_seconds(self) -> float: ...

    def write(self, pairs: Pairs) -> None: ...

    def read(self, key: bytes) -> bytes: ...

    def scan(self, start: bytes, end: bytes) -> Pairs: ...

    def swap(self, key: bytes, expected: bytes, value: bytes) -> bool: ...


def compile_proto(folder: pathlib.Path, name: str) -> tuple[Any, Any]:
    """Returns the modules with the messages and the services of a file."""
    sys.path.append(str(folder))
    messages, services = grpc.protos_and_services(name)
    return messages, services


def channels(ports: Sequence[int]) -> list[grpc.Channel]:
    return [grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) for port in ports]


class FlareKv:
    name = "FlareDB"

    def __init__(self, ports: Sequence[int], pids: set[int]) -> None:
        self.cpu_seconds = functools.partial(cpu_seconds, pids)
        self.api, services = compile_proto(pathlib.Path("proto/proto"), "flaredb/v1/public.proto")
        self.nodes = itertools.cycle(map(services.PublicKvStub, channels(ports)))
        namespace = self.api.Namespace(name=NAMESPACE, mode="NAMESPACE_MODE_STRONG")
        next(self.nodes).CreateNamespace(self.api.CreateNamespaceRequest(namespace=namespace))

    def write(self, pairs: Pairs) -> None:
        changes = [{"key": key, "value": value} for key, value in pairs.items()]
        next(self.nodes).Write(self.api.WriteRequest(namespace=NAMESPACE, changes=changes))

    def read(self, key: bytes) -> bytes:
        return bytes(next(self.nodes).Read(self.api.ReadRequest(namespace=NAMESPACE, keys=[key])).pairs[0].value)

    def scan(self, start: bytes, end: bytes) -> Pairs:
        answer = next(self.nodes).List(self.api.ListRequest(namespace=NAMESPACE, start_key=start, end_key=end))
        return {pair.key: pair.value for pair in answer.pairs}

    def swap(self, key: bytes, expected: bytes, value: bytes) -> bool:
        request = self.api.CompareAndSwapRequest(namespace=NAMESPACE, key=key, expected=expected, value=value)
        return bool(next(self.nodes).CompareAndSwap(request).swapped)


class Etcd:
    name = "etcd"

    def __init__(self, ports: Sequence[int], pids: set[int]) -> None:
        self.cpu_seconds = functools.partial(cpu_seconds, pids)
        self.api, services = compile_proto(pathlib.Path(__file__).parent, "etcd.proto")
        self.nodes = itertools.cycle(map(services.KVStub, channels(ports)))
        for node in itertools.islice(self.nodes, len(ports)):
            node.Range(self.api.RangeRequest(key=b"ready"), wait_for_ready=True, timeout=READY_SECONDS)

    def write(self, pairs: Pairs) -> None:
        puts = [self.api.PutRequest(key=key, value=value) for key, value in pairs.items()]
        if len(puts) == 1:
            next(self.nodes).Put(puts[0])
        else:
            next(self.nodes).Txn(self.api.TxnRequest(on_success=[{"put": put} for put in puts]))

    def read(self, key: bytes) -> bytes:
        return bytes(next(self.nodes).Range(self.api.RangeRequest(key=key)).pairs[0].value)

    def scan(self, start: bytes, end: bytes) -> Pairs:
        answer = next(self.nodes).Range(self.api.RangeRequest(key=start, range_end=end))
        return {pair.key: pair.value for pair in answer.pairs}

    def swap(self, key: bytes, expected: bytes, value: bytes) -> bool:
        comparison = {"target": ETCD_VALUE, "key": key, "value": expected}
        request = self.api.TxnRequest(comparisons=[comparison], on_success=[{"put": {"key": key, "value": value}}])
        return bool(next(self.nodes).Txn(request).succeeded)


@contextlib.contextmanager
def flaredb(folder: pathlib.Path) -> Iterator[Store]:
    with systems.flaredb(folder, NODES) as cluster:
        yield FlareKv(cluster.grpc, {process.pid for process in cluster.processes})


@contextlib.contextmanager
def etcd(folder: pathlib.Path) -> Iterator[Store]:
    folder.mkdir()
    ports = free_ports(NODES)
    peers = {f"node{n}": f"http://127.0.0.1:{port}" for n, port in enumerate(free_ports(NODES), 1)}

    with contextlib.ExitStack() as stack:
        pids = set()
        for (name, peer), port in zip(peers.items(), ports):
            client = f"http://127.0.0.1:{port}"
            command = ["etcd", "--name", name, "--data-dir", str(folder / name)]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            command += ["--quota-backend-bytes", str(8 << 30), "--max-request-bytes", str(4 << 20)]
            command += ["--initial-cluster", ",".join(f"{other}={url}" for other, url in peers.items())]

            log = stack.enter_context(open(folder / f"{name}.log", "w"))
            process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            stack.callback(process.kill)
            pids.add(process.pid)
        yield Etcd(ports, pids)
