"""Clients of the KV service and of Flight SQL. curl carries their calls, because Python has no HTTP/2."""

import base64
import subprocess

from tests.faults.together.cluster import PASSWORD
from tests.faults.together.patience import Setback

# The values of `NamespaceMode`. The run has a namespace of each, under the mode's name.
MODES = {"strong": 1, "eventual": 2}
FLIGHT = "arrow.flight.protocol.FlightService"
STATEMENT_QUERY = "type.googleapis.com/arrow.flight.protocol.sql.CommandStatementQuery"
# The value of `DescriptorType` for a command.
COMMAND = 2
# The wire types of Protocol Buffers that these messages have.
VARINT = 0
LENGTH_DELIMITED = 2


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def encode(fields):
    """A message from the values of its fields by their numbers. A value is a number, a text, bytes or such a dict."""
    message = b""
    for number, value in fields.items():
        if isinstance(value, int):
            message += varint(number << 3 | VARINT) + varint(value)
            continue

        content = encode(value) if isinstance(value, dict) else value.encode() if isinstance(value, str) else value
        message += varint(number << 3 | LENGTH_DELIMITED) + varint(len(content)) + content
    return message


def split_varint(data):
    if data[0] < 0x80:
        return data[0], data[1:]
    high_bits, rest = split_varint(data[1:])
    return high_bits << 7 | data[0] & 0x7F, rest


def field(message, wanted):
    """The content of the first length-delimited field with this number."""
    while True:
        tag, message = split_varint(message)
        length, message = split_varint(message)
        if tag == wanted << 3 | LENGTH_DELIMITED:
            return message[:length]
        if tag & 7 == LENGTH_DELIMITED:
            message = message[length:]


def call(cluster, port, method, request, *options):
    """Sends one message. Returns the answer's headers, and its body from the first message on. Failure is a setback."""
    message = encode(request)
    command = ["curl", "--disable", "--silent", "--show-error", "--noproxy", "*", "--http2", "--max-time", "30"]
    command += ["--cacert", cluster.certs / "ca.crt", "--header", "content-type: application/grpc", *options]
    command += ["--data-binary", "@-", "--dump-header", "/dev/stderr", f"https://127.0.0.1:{port}/{method}"]
    frame = b"\0" + len(message).to_bytes(4, "big") + message
    done = subprocess.run(command, input=frame, capture_output=True, check=False)

    lines = done.stderr.decode(errors="replace").splitlines()
    headers = dict(line.split(": ", 1) for line in lines if ": " in line)
    if done.returncode != 0 or headers.get("grpc-status") != "0":
        raise Setback(f"{method}: {' '.join(lines)}")
    return headers, done.stdout[5:]


def call_kv(cluster, n, method, request):
    """Calls `PublicKv` on a node as the administrator, and returns the encoded answer."""
    identity = ["--cert", cluster.certs / "client.admin.crt", "--key", cluster.certs / "client.admin.key"]
    return call(cluster, cluster.grpc[n], f"flaredb.v1.PublicKv/{method}", request, *identity)[1]


def query_flight(cluster, n, query):
    """Logs in to a node's Flight SQL port, and returns the result of a query as Arrow's encoded stream."""

    def call_flight(method, request, authorization):
        return call(cluster, cluster.flight[n], f"{FLIGHT}/{method}", request, "-H", f"authorization: {authorization}")

    credentials = base64.b64encode(f"postgres:{PASSWORD}".encode()).decode()
    headers, _ = call_flight("Handshake", {}, f"Basic {credentials}")
    token = headers["authorization"]

    descriptor = {1: COMMAND, 2: {1: STATEMENT_QUERY, 2: {1: query}}}
    _, flight_info = call_flight("GetFlightInfo", descriptor, token)
    endpoint = field(flight_info, 3)
    ticket = field(endpoint, 1)
    return call_flight("DoGet", {1: field(ticket, 1)}, token)[1]
