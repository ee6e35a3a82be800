"""Clients that speak PostgreSQL's protocol and HTTP/2 by hand, so that they can stop in the middle of either."""

import contextlib
import select
import socket
import struct

TIMEOUT_SECONDS = 60
# A small receive buffer, so that little of an unread answer goes into the kernel.
RECEIVE_BYTES = 64 << 10

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 1
END_HEADERS = 4
FRAME_BYTES = 16 << 10
FIRST_WINDOW_BYTES = 65_535
LARGEST_WINDOW_BYTES = 2**31 - 1
# The name `grpc-status`, and the digits, in the Huffman code of HPACK (RFC 7541, appendix B).
STATUS_NAME = bytes.fromhex("889acac8b21234da8f")
DIGIT_CODES = ["00000", "00001", "00010", "011001", "011010", "011011", "011100", "011101", "011110", "011111"]


def open_socket(port):
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BYTES)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.settimeout(TIMEOUT_SECONDS)
    connection.connect(("127.0.0.1", port))
    return connection


def receive(connection, count):
    data = bytearray()
    while len(data) < count:
        piece = connection.recv(min(count - len(data), 1 << 20))
        if not piece:
            raise ConnectionResetError("the server has closed the connection")
        data += piece
    return bytes(data)


def message(kind, body=b""):
    """A message of PostgreSQL's protocol."""
    return kind + struct.pack("!I", len(body) + 4) + body


def query(text):
    return message(b"Q", text.encode() + b"\0")


class SqlError(Exception):
    """Its argument is the SQLSTATE."""


class Session:
    """A session without a password. Raises `SqlError` if it is refused."""

    def __init__(self, port, user="postgres", **parameters):
        self.socket = open_socket(port)
        fields = {"user": user, "database": "postgres", **parameters}
        startup = struct.pack("!I", 3 << 16) + "".join(f"{key}\0{value}\0" for key, value in fields.items()).encode()
        self.socket.sendall(message(b"", startup + b"\0"))
        try:
            self.answer()
        except (SqlError, OSError):
            self.close()
            raise

    def close(self):
        self.socket.close()

    def answer(self):
        """Reads up to ReadyForQuery, and returns the first column of the last row. Raises the first error."""
        value = error = None
        while True:
            kind, length = struct.unpack("!cI", receive(self.socket, 5))
            body = receive(self.socket, length - 4)
            if kind == b"D":
                value = body[6 : 6 + struct.unpack("!i", body[2:6])[0]]
            if kind == b"E":
                error = error or SqlError(body.split(b"\0C")[1][:5].decode())
            if error and (kind == b"Z" or (kind == b"E" and body.startswith(b"SFATAL"))):
                raise error
            if kind == b"Z":
                return value

    def run(self, text):
        self.socket.sendall(query(text))
        return self.answer()

    def run_with(self, text, parameter):
        """Runs a statement with one parameter."""
        bind = b"\0\0" + struct.pack("!HHI", 0, 1, len(parameter)) + parameter + b"\0\0"
        parse = message(b"P", b"\0" + text.encode() + b"\0\0\0")
        self.socket.sendall(parse + message(b"B", bind) + message(b"E", bytes(5)) + message(b"S"))
        return self.answer()


def grpc_status(header_block):
    """The value of `grpc-status` in headers that were encoded without a dynamic table, or `None`."""
    _, name, rest = header_block.partition(STATUS_NAME)
    if not name:
        return None

    bits = "".join(f"{byte:08b}" for byte in rest[1 : 1 + (rest[0] & 0x7F)])
    status = 0
    while code := next((code for code in DIGIT_CODES if bits.startswith(code)), None):
        status = 10 * status + DIGIT_CODES.index(code)
        bits = bits.removeprefix(code)
    return status


class Call:
    def __init__(self, unsent, ends, window):
        self.unsent = memoryview(unsent)
        self.ends = ends
        self.window = window
        # Only the start of the answer is kept.
        self.answer = b""
        self.answer_bytes = 0
        # gRPC's status code, or "reset".
        self.status = None


class Channel:
    """A gRPC connection without TLS. Unless it `reads`, it gives the server no window for answers."""

    def __init__(self, port, reads=True):
        self.socket = open_socket(port)
        self.calls = {}
        # The bytes of answers for which the connection's window has not been renewed.
        self.consumed_bytes = 0
        self.window = self.stream_window = FIRST_WINDOW_BYTES
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send_frame(SETTINGS, 0, 0, struct.pack("!HIHI", 1, 0, 4, LARGEST_WINDOW_BYTES if reads else 1))
        self.send_frame(WINDOW_UPDATE, 0, 0, struct.pack("!I", LARGEST_WINDOW_BYTES - FIRST_WINDOW_BYTES))
        self.read_frame()

    def close(self):
        self.socket.close()

    def send_frame(self, kind, flags, stream, payload):
        self.socket.sendall(len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload)

    def start(self, method, body, ends=True, authorization=None):
        """Begins a call whose body is sent by `pump`. Unless it `ends`, the body stays open."""
        headers = {":method": "POST", ":scheme": "http", ":path": f"/{method}", ":authority": "node"}
        headers |= {"content-type": "application/grpc", "authorization": authorization}
        literals = (f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in headers.items() if value)

        stream = 2 * len(self.calls) + 1
        self.send_frame(HEADERS, END_HEADERS, stream, "".join(literals).encode())
        self.calls[stream] = Call(body, ends, self.stream_window)
        return self.calls[stream]

    def call(self, method, request, authorization=None):
        """Sends one message, and waits for the end of the call."""
        call = self.start(method, prefixed(request), authorization=authorization)
        self.pump(lambda: call.status is not None)
        return call

    def pump(self, is_done):
        """Sends and receives until `is_done()`."""
        while not is_done():
            if select.select([self.socket], [], [], 0)[0] or not self.send_bodies():
                self.read_frame()

    def send_all(self):
        """Sends the bodies of all calls that have not failed, unless the server closes the connection."""
        with contextlib.suppress(ConnectionError):
            self.pump(lambda: not any(call.unsent and call.status is None for call in self.calls.values()))

    def await_all(self):
        self.pump(lambda: all(call.status is not None for call in self.calls.values()))

    def send_bodies(self):
        """Sends one frame of each call that has a window. Returns whether there was any."""
        has_sent = False
        for stream, call in self.calls.items():
            count = min(len(call.unsent), call.window, self.window, FRAME_BYTES)
            if count > 0 and call.status is None:
                is_last = call.ends and count == len(call.unsent)
                self.send_frame(DATA, END_STREAM if is_last else 0, stream, bytes(call.unsent[:count]))
                call.unsent = call.unsent[count:]
                call.window -= count
                self.window -= count
                has_sent = True
        return has_sent

    def renew_window(self, count):
        """Without this, the server could send nothing after 2 GiB, and would take the client for stalled."""
        self.consumed_bytes += count
        if self.consumed_bytes > LARGEST_WINDOW_BYTES // 2:
            self.send_frame(WINDOW_UPDATE, 0, 0, struct.pack("!I", self.consumed_bytes))
            self.consumed_bytes = 0

    def read_frame(self):
        head = receive(self.socket, 9)
        kind, flags, stream = struct.unpack("!BBI", head[3:])
        payload = receive(self.socket, int.from_bytes(head[:3], "big"))
        call = self.calls.get(stream)

        if kind == DATA:
            call.answer = call.answer or payload
            call.answer_bytes += len(payload)
            self.renew_window(len(payload))
        elif kind == HEADERS:
            call.status = grpc_status(payload)
        elif kind == RST_STREAM and call.status is None:
            call.status = "reset"
        elif kind == WINDOW_UPDATE:
            (call or self).window += int.from_bytes(payload, "big")
        elif kind == PING and not flags & ACK:
            self.send_frame(PING, ACK, 0, payload)
        elif kind == SETTINGS and not flags & ACK:
            self.stream_window = dict(struct.iter_unpack("!HI", payload)).get(4, self.stream_window)
            self.send_frame(SETTINGS, ACK, 0, b"")
        elif kind == GOAWAY:
            raise ConnectionResetError("the server has sent GOAWAY")


def prefixed(request):
    """A message as it stands in the body of a gRPC call."""
    return b"\0" + len(request).to_bytes(4, "big") + request
