"""A bucket in memory that speaks the part of S3 which backups use, and fails on demand.

Like a bucket with Object Lock, it refuses a put without a checksum. Like one with a retention policy, it refuses to
replace an object.
"""

import base64
import dataclasses
import email.utils
import hashlib
import http.server
import re
import threading
import time
import urllib.parse

NAME = "bucket"
# Longer than the clients' AWS_TIMEOUT.
DELAY_SECONDS = 1.5


@dataclasses.dataclass
class Object:
    content: bytes
    created: float
    is_archived: bool = False


def flipped(content, rng):
    """Returns `content` with one bit changed."""
    at = rng.randrange(len(content))
    return content[:at] + bytes([content[at] ^ (1 << rng.randrange(8))]) + content[at + 1 :]


class Bucket(http.server.ThreadingHTTPServer):
    """`mode` names how requests fail at present; `None` if they do not."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, port, rng):
        super().__init__(("127.0.0.1", port), Handler)
        self.rng = rng
        self.lock = threading.RLock()
        self.objects = {}
        self.mode = None
        self.keeps_objects = False
        self.bytes_per_second = None
        # What was first put under each name, and the names under which something else was put later.
        self.first_puts = {}
        self.reused_names = set()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """A client may give a request up."""

    def environment(self):
        return {
            "AWS_ENDPOINT": f"http://127.0.0.1:{self.server_port}",
            "AWS_ALLOW_HTTP": "true",
            "AWS_ACCESS_KEY_ID": "any",
            "AWS_SECRET_ACCESS_KEY": "any",
            "AWS_TIMEOUT": "1s",
            "NO_PROXY": "127.0.0.1",
        }

    def names(self):
        with self.lock:
            return sorted(self.objects)

    def store(self, name, content):
        """Returns whether the name was free."""
        with self.lock:
            if name in self.objects:
                return False
            self.objects[name] = Object(content, time.time())
            return True


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def answer(self, status, body=b"", headers=()):
        self.send_response(status)
        for name, value in [("Content-Length", str(len(body))), ("ETag", '"0"'), *headers]:
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.transfer(len(body), lambda start, end: self.wfile.write(body[start:end]))

    def refuse(self, status, code):
        self.answer(status, f"<Error><Code>{code}</Code></Error>".encode())

    def transfer(self, length, move):
        """Calls `move` for each part of `length` bytes, at the speed of the link."""
        rate = self.server.bytes_per_second
        step = rate // 10 if rate else max(length, 1)
        for start in range(0, length, step):
            if rate and start:
                time.sleep(0.1)
            move(start, min(length, start + step))

    def serve(self):
        url = urllib.parse.urlsplit(self.path)
        name = urllib.parse.unquote(url.path).removeprefix(f"/{NAME}").lstrip("/")
        parts = []
        length = int(self.headers.get("Content-Length", 0))
        self.transfer(length, lambda start, end: parts.append(self.rfile.read(end - start)))
        body = b"".join(parts)

        if len(body) < length:
            self.close_connection = True
        elif self.server.mode == "denied":
            self.refuse(403, "AccessDenied")
        elif self.server.mode == "flaky" and self.server.rng.random() < 0.5:
            self.refuse(503, "SlowDown")
        elif self.command == "PUT":
            self.put(name, body)
        elif self.command == "POST":
            self.delete(re.findall(r"<Key>(.*?)</Key>", body.decode()))
        elif name:
            self.get(name)
        else:
            self.list(dict(urllib.parse.parse_qsl(url.query)))

    do_GET = do_HEAD = do_PUT = do_POST = serve

    def put(self, name, body):
        bucket = self.server
        mode = bucket.mode
        if self.headers.get("x-amz-checksum-sha256") != base64.b64encode(hashlib.sha256(body).digest()).decode():
            return self.refuse(400, "InvalidRequest")
        with bucket.lock:
            if bucket.first_puts.setdefault(name, body) != body:
                bucket.reused_names.add(name)

        if mode == "full":
            return self.refuse(bucket.rng.choice([403, 507]), "QuotaExceeded")
        if mode == "puts are lost":
            return self.answer(200)
        if mode == "puts are late":
            time.sleep(DELAY_SECONDS)
        if not bucket.store(name, flipped(body, bucket.rng) if mode == "puts are flipped" else body):
            return self.refuse(403, "RetentionPolicyNotMet")
        return self.refuse(500, "InternalError") if mode == "answers are lost" else self.answer(200)

    def get(self, name):
        found = self.server.objects.get(name)
        if not found:
            return self.refuse(404, "NoSuchKey")
        if found.is_archived and self.command == "GET":
            return self.refuse(403, "InvalidObjectState")
        return self.answer(200, found.content, [("Last-Modified", email.utils.formatdate(found.created, usegmt=True))])

    def list(self, query):
        def entry(name, found):
            created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(found.created))
            size = len(found.content)
            return f"<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{created}</LastModified></Contents>"

        with self.server.lock:
            objects = sorted(self.server.objects.items())
        prefix = query.get("prefix", "")
        after = query.get("start-after", "")
        entries = [entry(name, found) for name, found in objects if name.startswith(prefix) and name > after]
        self.answer(200, f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode())

    def delete(self, names):
        if self.server.keeps_objects:
            outcome = "<Error><Key>{}</Key><Code>AccessDenied</Code><Message>retention</Message></Error>"
        else:
            outcome = "<Deleted><Key>{}</Key></Deleted>"
            with self.server.lock:
                for name in names:
                    self.server.objects.pop(name, None)
        self.answer(200, f"<DeleteResult>{''.join(map(outcome.format, names))}</DeleteResult>".encode())
